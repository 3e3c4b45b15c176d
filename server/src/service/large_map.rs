//! The removal of a map's fields in parts, for a map with more counters than one write can reset.

use super::error::ServiceError;
use super::reply::Served;
use super::request::{CallOptions, LIMIT_MAX, ReadCall, WantsValue, WriteCall};
use super::state::Service;
use crate::auth::Caller;
use meridian_api::error::Code;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::path::{Field, Path};
use meridian_core::causal::cell::Type;
use meridian_core::replica::read::{Part, ReadRequest};
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::Value;
use meridian_core::types::map::FieldWrite;

/// A map that is being emptied. The caller has checked the right to write it.
pub(super) struct LargeMap<'a> {
    pub(super) service: &'a Service,
    /// The options of the next call. Their session has the removals so far.
    pub(super) options: CallOptions,
    pub(super) bucket: &'a Bucket,
    pub(super) key: &'a Key,
}

/// True if a removal was refused for its size.
pub(super) fn is_too_large(error: &ServiceError) -> bool {
    error.problem.code == Code::TooManyOperations
}

impl LargeMap<'_> {
    /// Removes the fields of the map, or of a map in it, page by page.
    pub(super) async fn empty(&mut self, path: &Path) -> Result<(), ServiceError> {
        let mut after = None;
        loop {
            let part = Part::Page { prefix: String::new(), after, limit: LIMIT_MAX };
            let request = ReadRequest { named: Some(Type::Map), path: path.clone(), part };
            let call = ReadCall { bucket: self.bucket.clone(), key: self.key.clone(), request };
            let served = self.service.read(&Caller::Administrator, self.options.clone(), &call).await?;
            let page = self.follow(served)?.found.read;
            let Some(Value::Map(fields)) = page.value else { return Ok(()) };
            let mut names: Vec<Field> = fields.into_iter().map(|(name, _)| name).collect();
            // A field that is too large for a page is only named as its end.
            if names.is_empty() {
                names.extend(page.next.as_deref().map(Field::from_bytes).transpose()?);
            }
            let paths = names.into_iter().map(|name| Path::new([path.fields(), &[name]].concat()));
            self.remove(&paths.collect::<Result<Vec<_>, _>>()?).await?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Removes fields, in halves if one write cannot.
    async fn remove(&mut self, paths: &[Path]) -> Result<(), ServiceError> {
        if paths.is_empty() {
            return Ok(());
        }
        match (self.write(paths).await, paths) {
            (Err(error), [path]) if is_too_large(&error) => {
                Box::pin(self.empty(path)).await?;
                self.write(paths).await
            }
            (Err(error), _) if is_too_large(&error) => {
                let (first, second) = paths.split_at(paths.len() / 2);
                Box::pin(self.remove(first)).await?;
                Box::pin(self.remove(second)).await
            }
            (result, _) => result,
        }
    }

    async fn write(&mut self, paths: &[Path]) -> Result<(), ServiceError> {
        let removals =
            paths.iter().map(|path| FieldWrite { path: path.clone(), named: None, write: Write::Delete });
        let request =
            WriteRequest { named: Some(Type::Map), ..WriteRequest::of(Write::Map(removals.collect())) };
        let (bucket, key) = (self.bucket.clone(), self.key.clone());
        let call = WriteCall { bucket, key, request, wants_value: WantsValue::Never };
        let served = self.service.write(&Caller::Administrator, self.options.clone(), call).await?;
        self.follow(served).map(drop)
    }

    fn follow<T>(&mut self, served: Served<T>) -> Result<T, ServiceError> {
        self.options.session =
            served.session.map(|token| token.session.clone()).or(self.options.session.take());
        served.result
    }
}
