//! A client of the Redis protocol, with one command in flight.

use crate::load::{Driver, Failure};
use crate::plan::{Operation, RequestGenerator};
use crate::workload::Kind;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// A client of Redis. A write must be acknowledged, and a read must return the value of its key.
pub(crate) struct Redis<const DATABASE: u8 = 0> {
    address: SocketAddr,
    stream: Option<TcpStream>,
    command: Vec<u8>,
    expected: Vec<u8>,
    received: Vec<u8>,
}

impl<const DATABASE: u8> Driver for Redis<DATABASE> {
    fn new(address: SocketAddr) -> Self {
        Redis { address, stream: None, command: Vec::new(), expected: Vec::new(), received: Vec::new() }
    }

    async fn perform(
        &mut self,
        requests: &mut RequestGenerator,
        operation: Operation,
    ) -> Result<(), Failure> {
        self.prepare(operation, requests.value_of(operation.key)).map_err(Failure::new)?;
        self.send().await.map_err(Failure::new)
    }
}

impl<const DATABASE: u8> Redis<DATABASE> {
    /// Builds the command of an operation, and the answer that it must get.
    fn prepare(&mut self, Operation { kind, key }: Operation, value: &[u8]) -> io::Result<()> {
        let Redis { command, expected, .. } = self;
        command.clear();
        expected.clear();
        let with_value = if kind == Kind::Get {
            write!(command, "*2\r\n$3\r\nGET\r\n$11\r\nr{key:010}\r\n")?;
            expected
        } else {
            write!(command, "*3\r\n$3\r\nSET\r\n$11\r\nr{key:010}\r\n")?;
            expected.extend_from_slice(b"+OK\r\n");
            command
        };
        write!(with_value, "${}\r\n", value.len())?;
        with_value.extend_from_slice(value);
        with_value.extend_from_slice(b"\r\n");
        Ok(())
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        if DATABASE > 0 {
            let mut reply = [0; 5];
            stream.write_all(format!("SELECT {DATABASE}\r\n").as_bytes()).await?;
            stream.read_exact(&mut reply).await?;
            if reply != *b"+OK\r\n" {
                return Err(io::Error::other(format!("cannot select the database {DATABASE}")));
            }
        }
        Ok(stream)
    }

    /// Sends the command and checks the answer. After an error the connection is closed.
    async fn send(&mut self) -> io::Result<()> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        stream.write_all(&self.command).await?;
        self.received.clear();
        // After a read that fills its buffer, Tokio would try another one in vain.
        self.received.reserve(self.expected.len() + 1);
        while self.received != self.expected {
            if stream.read_buf(&mut self.received).await? == 0 || !self.expected.starts_with(&self.received) {
                return Err(io::Error::other("wrong answer"));
            }
        }
        self.stream = Some(stream);
        Ok(())
    }
}
