//! Handles, with the methods that all types have.

use crate::call::{Call, Change, Seen};
use crate::error::Kind;
use crate::key::KeyRef;
use crate::request::Answer;
use std::marker::PhantomData;
use std::time::Duration;

/// A key together with a type. Each type has a name for its handle, like
/// [`Counter`](crate::Counter).
///
/// Each request names the type. So a handle never changes a key of another type, and it works on
/// its own value if a key was created with several types at once.
#[derive(Debug)]
pub struct Handle<K>(pub(super) KeyRef, PhantomData<fn() -> K>);

/// The type of a [`Handle`], for functions that take any handle. Other crates cannot implement it.
pub trait Type: kinds::Sealed + Sized + 'static {
    /// The name of the type in requests.
    const NAME: &'static str;
    /// The result of a read.
    type Value: Send + 'static;
    /// Decodes the answer to a read.
    #[doc(hidden)]
    fn value(answer: &Answer) -> Result<Self::Value, Kind>;
}

impl<K: Type> Handle<K> {
    pub(crate) fn new(key: KeyRef) -> Self {
        Handle(KeyRef { kind: Some(K::NAME), ..key }, PhantomData)
    }

    /// Reads the value; `None` if the key does not exist.
    pub fn get(&self) -> Call<Option<K::Value>> {
        self.0.get(&[], |answer| K::value(answer).map(Some))
    }

    /// Reads the value and the context for [`Change::seen`].
    pub fn read(&self) -> Call<Option<Seen<K::Value>>> {
        self.0.get(&[], |answer| Seen::new(K::value(answer)?, answer).map(Some))
    }

    /// Returns a handle whose writes make the key expire after `ttl`, which is rounded up to
    /// milliseconds.
    pub fn ttl(&self, ttl: Duration) -> Self {
        Handle::new(KeyRef { ttl: Some(("ttl", ttl)), ..self.0.clone() })
    }

    /// Returns a handle whose writes make the key expire after `ttl` only if they create it. Other
    /// writes keep the key's time. Of this and [`ttl`](Self::ttl), the last call counts.
    pub fn initial_ttl(&self, ttl: Duration) -> Self {
        Handle::new(KeyRef { ttl: Some(("initial_ttl", ttl)), ..self.0.clone() })
    }

    /// Makes the key expire after `ttl`. Returns false if the key does not exist, for example
    /// because it has expired.
    pub fn expire(&self, ttl: Duration) -> Call<bool> {
        self.0.set_ttl(Some(ttl))
    }

    /// Makes the key stay until it is deleted. Returns false if the key does not exist.
    pub fn persist(&self) -> Call<bool> {
        self.0.set_ttl(None)
    }

    /// Deletes the key, if it exists. Concurrent writes of others stay.
    pub fn delete(&self) -> Change<()> {
        self.0.delete()
    }
}

impl<K> Clone for Handle<K> {
    fn clone(&self) -> Self {
        Handle(self.0.clone(), PhantomData)
    }
}

/// The implementors of [`Type`].
pub(super) mod kinds {
    pub trait Sealed {}

    macro_rules! kinds {
        ($($name:ident)+) => {$(
            #[derive(Debug)]
            pub enum $name {}

            impl Sealed for $name {}
        )+};
    }

    kinds!(Register Multi Counter Set Flag Max Min Map Sorted List Stream Distinct Bounded Json);

    #[derive(Debug)]
    pub struct Custom<T>(std::marker::PhantomData<T>);

    impl<T> Sealed for Custom<T> {}
}

/// Names the handle of a type, and says how the type is read.
macro_rules! handle {
    ($(#[$doc:meta])+ $name:ident: $kind:literal, $value:ty, $decode:expr) => {
        $(#[$doc])+
        pub type $name = super::handle::Handle<super::handle::kinds::$name>;

        impl super::handle::Type for super::handle::kinds::$name {
            const NAME: &'static str = $kind;
            type Value = $value;

            fn value(answer: &crate::request::Answer) -> Result<$value, crate::error::Kind> {
                $decode(answer)
            }
        }
    };
}

pub(super) use handle;
