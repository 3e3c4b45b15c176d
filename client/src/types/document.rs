//! JSON documents.

use super::edits::Edits;
use super::handle::handle;
use super::update::Update;
use crate::call::{Call, Change, Seen, exact_json, user_json};
use crate::path::Path;
use serde::Serialize;
use serde::de::DeserializeOwned;

handle! {
    /// A JSON document that merges by field and by item. A step of a [`Path`] is the name of a
    /// member, or the index of an item. Writes create the objects on their path.
    ///
    /// [`Json::get`] reads more than 10,000 fields in pages, which together are not a snapshot. It
    /// fails for an integer beyond 64 bits, which [`Json::get_as`] reads with all digits.
    Json: "json", serde_json::Value, exact_json
}

impl Json {
    /// Reads the document into a type of yours; `None` if the key does not exist.
    pub fn get_as<T: DeserializeOwned + Send + 'static>(&self) -> Call<Option<T>> {
        self.0.get(&[], |answer| user_json(answer).map(Some))
    }

    /// Like [`Json::get_as`], with the context for [`Change::seen`].
    pub fn read_as<T: DeserializeOwned + Send + 'static>(&self) -> Call<Option<Seen<T>>> {
        self.0.get(&[], |answer| Seen::new(user_json(answer)?, answer).map(Some))
    }

    /// Reads one place; `None` if it or the key does not exist.
    pub fn get_field<T: DeserializeOwned + Send + 'static>(&self, path: impl Into<Path>) -> Call<Option<T>> {
        self.0.get(&[("path", &path.into().pointer())], |answer| user_json(answer).map(Some))
    }

    /// Reads the document, lets `change` edit it, and writes the differences. Returns the value
    /// that `change` has left. `None` is a document that does not exist.
    ///
    /// If another write has changed one of the same places, `change` runs again with the new
    /// document. At most one of its results is applied. Nothing is sent if nothing has changed.
    /// Numbers that `change` leaves alone keep their digits.
    ///
    /// ```no_run
    /// # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
    /// let cart = client.bucket("carts").json("ada");
    /// let without_tea = cart.update(|cart| {
    ///     if let Some(items) = cart.as_mut().and_then(|cart| cart["items"].as_array_mut()) {
    ///         items.retain(|item| item["sku"] != "tea");
    ///     }
    /// });
    /// without_tea.id("sku").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn update<'a>(&self, change: impl FnMut(&mut Option<serde_json::Value>) + Send + 'a) -> Update<'a> {
        Update::new(self.0.clone(), Box::new(change))
    }

    /// Replaces the document, with up to 10,000 fields. To keep the concurrent changes of other
    /// fields, use [`Json::update`] or [`Json::merge`].
    pub fn put(&self, value: &impl Serialize) -> Change<()> {
        self.set(Path::default(), value)
    }

    /// Applies a merge patch (RFC 7396): objects merge, `null` removes, and other values replace.
    pub fn merge(&self, patch: &impl Serialize) -> Change<()> {
        self.edit().merge(Path::default(), patch).change()
    }

    /// Replaces the value at a path.
    pub fn set(&self, path: impl Into<Path>, value: &impl Serialize) -> Change<()> {
        self.edit().set(path, value).change()
    }

    /// Removes a member or an item, if it exists.
    pub fn remove(&self, path: impl Into<Path>) -> Change<()> {
        self.edit().remove(path).change()
    }

    /// Adds an integer or a float to a number, or to 0. Concurrent increments add up.
    pub fn increment(&self, path: impl Into<Path>, by: impl Into<serde_json::Value>) -> Call<()> {
        let is_narrow = size_of_val(&by) == size_of::<f32>();
        let by = by.into();
        match by.as_f64() {
            // The conversion has widened an `f32`, so that 0.1 would add 0.10000000149011612.
            Some(wide) if is_narrow && by.is_f64() && f64::from(wide as f32) == wide => {
                self.edit().increment(path, wide as f32).into()
            }
            _ => self.edit().increment(path, by).into(),
        }
    }

    /// Like [`Json::increment`], and returns the new number on the answering node.
    ///
    /// The node answers with the whole document. If that has more than 10,000 fields, the call
    /// fails with the outcome `Applied`. A batch refuses this call.
    pub fn increment_and_get<T: Serialize + DeserializeOwned>(
        &self,
        path: impl Into<Path>,
        by: T,
    ) -> Call<T> {
        let path = path.into();
        Call::from(self.edit().increment(path.clone(), by)).returning(path)
    }

    /// Appends to an array, or to `[]`. Concurrent pushes all stay. It is repeated like a
    /// [push to a list](crate::List::push).
    pub fn push(&self, path: impl Into<Path>, value: &impl Serialize) -> Change<()> {
        self.edit().push(path, value).change()
    }

    /// Begins several edits. They apply together or not at all, when awaited.
    ///
    /// ```no_run
    /// # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
    /// let cart = client.bucket("carts").json("ada");
    /// cart.edit().push("items", &"tea").increment("total", 4.5).remove("coupon").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn edit(&self) -> Edits {
        Edits::new(self.0.clone())
    }
}
