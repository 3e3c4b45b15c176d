//! The part of Protocol Buffers that etcd's `Put` and `Range` need: fields that hold bytes.

/// Wire type of a number.
const VARINT: u64 = 0;
/// Wire type of bytes and of nested messages.
const BYTES: u64 = 2;

/// Appends a field.
pub(super) fn put(message: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    put_varint(message, number << 3 | BYTES);
    put_varint(message, bytes.len() as u64);
    message.extend_from_slice(bytes);
}

/// Returns the first field with this number; `None` if there is none, or the message is invalid.
pub(super) fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    loop {
        let tag = take_varint(&mut message)?;
        let value = take_varint(&mut message)?;
        match tag & 7 {
            VARINT => {}
            BYTES => {
                let bytes = message.split_off(..usize::try_from(value).ok()?)?;
                if tag >> 3 == number {
                    return Some(bytes);
                }
            }
            _ => return None,
        }
    }
}

fn put_varint(message: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        message.push(number as u8 | 0x80);
        number >>= 7;
    }
    message.push(number as u8);
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = message.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_behind_others_and_not_in_a_truncated_message() {
        // Field 2 is the number 300.
        let mut message = vec![0x10, 0xac, 0x02];
        put(&mut message, 1, b"key");
        put(&mut message, 5, &[7; 200]);
        assert_eq!(message[3..11], *b"\x0a\x03key\x2a\xc8\x01");
        assert_eq!(field(&message, 5), Some(&[7; 200][..]));
        assert_eq!(field(&message, 2), None);
        assert!((0..message.len()).all(|end| field(&message[..end], 5).is_none()));
    }
}
