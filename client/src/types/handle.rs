//! The macro that defines the handle of a type, with the methods that all types have.

/// Defines a handle: a key together with a type.
///
/// Each request names the type. So a handle never changes a key of another type, and it works on
/// its own value if a key was created with several types at once.
macro_rules! handle {
    ($(#[$doc:meta])+ $name:ident: $kind:literal, $value:ty, $decode:expr) => {
        $(#[$doc])+
        #[derive(Clone, Debug)]
        pub struct $name(crate::key::KeyRef);

        impl $name {
            pub(crate) fn new(key: crate::key::KeyRef) -> $name {
                $name(crate::key::KeyRef { kind: Some($kind), ..key })
            }

            /// Reads the value; `None` if the key does not exist.
            pub fn get(&self) -> crate::call::Call<Option<$value>> {
                self.0.get(&[], |answer| $decode(answer).map(Some))
            }

            /// Reads the value and the context for [`Change::seen`](crate::Change::seen).
            pub fn read(&self) -> crate::call::Call<Option<crate::call::Seen<$value>>> {
                self.0.get(&[], |answer| {
                    crate::call::Seen::new($decode(answer)?, answer).map(Some)
                })
            }

            /// Returns a handle whose writes make the key expire after `ttl`, which is rounded up
            /// to milliseconds.
            pub fn ttl(&self, ttl: std::time::Duration) -> $name {
                $name(crate::key::KeyRef { ttl: Some(("ttl", ttl)), ..self.0.clone() })
            }

            /// Returns a handle whose writes make the key expire after `ttl` only if they create
            /// it. Other writes keep the key's time. Of this and [`ttl`](Self::ttl), the last call
            /// counts.
            pub fn initial_ttl(&self, ttl: std::time::Duration) -> $name {
                $name(crate::key::KeyRef { ttl: Some(("initial_ttl", ttl)), ..self.0.clone() })
            }

            /// Makes the key expire after `ttl`. Returns false if the key does not exist, for
            /// example because it has expired.
            pub fn expire(&self, ttl: std::time::Duration) -> crate::call::Call<bool> {
                self.0.set_ttl(Some(ttl))
            }

            /// Makes the key stay until it is deleted. Returns false if the key does not exist.
            pub fn persist(&self) -> crate::call::Call<bool> {
                self.0.set_ttl(None)
            }

            /// Deletes the key, if it exists. Concurrent writes of others stay.
            pub fn delete(&self) -> crate::call::Change<()> {
                self.0.delete()
            }
        }
    };
}

pub(super) use handle;
