//! The library for ImpossibleDB plugins in Rust.
//!
//! Name the handlers with [`plugin!`], and build a `cdylib` for `wasm32-unknown-unknown`.

mod value;

pub use value::{Kind, Value};

/// An error rejects the write, aborts the transaction or fails the query.
pub type Result<T = Value> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A handler has the input of its extension point.
pub type Handler = fn(Value) -> Result;

/// Exports handlers: `plugin! { function "slug" => slug, hook "normalize" => normalize }`.
///
/// | Kind | Input | Result |
/// |---|---|---|
/// | `function` | the array of arguments | any value |
/// | `hook` | `{collection, id, old, new, user}` | the document to store, or null for no change |
/// | `trigger` | `{collection, id, op, old, new, key}` | ignored |
/// | `procedure` | the caller's argument | any value |
/// | `merge` | `{collection, id, field, base, ours, theirs}` | the merged value |
#[macro_export]
macro_rules! plugin {
    ($($kind:ident $name:literal => $handler:expr),* $(,)?) => {
        #[unsafe(no_mangle)]
        extern "C" fn idb_call(length: usize) {
            $crate::dispatch(length, &[$((concat!(stringify!($kind), "/", $name), $handler)),*]);
        }

        #[unsafe(no_mangle)]
        extern "C" fn _initialize() {
            $crate::report_panics();
        }
    };
}

mod sys {
    #[link(wasm_import_module = "idb")]
    unsafe extern "C" {
        pub fn read(buffer: *mut u8);
        pub safe fn result(value: *const u8, length: usize);
        pub safe fn fail(message: *const u8, length: usize);
        pub safe fn log(line: *const u8, length: usize);
        pub safe fn host(message: *const u8, length: usize) -> i32;
    }
}

fn read(length: usize) -> Value {
    // SAFETY: the host writes as many bytes as it has announced.
    Value::filled(length, |message| unsafe { sys::read(message.as_mut_ptr()) })
}

fn fail(message: &str) {
    sys::fail(message.as_ptr(), message.len());
}

#[doc(hidden)]
pub fn report_panics() {
    std::panic::set_hook(Box::new(|panic| fail(&panic.to_string())));
}

#[doc(hidden)]
pub fn dispatch(length: usize, handlers: &[(&str, Handler)]) {
    let message = read(length);
    let mut parts = message.items();
    let (name, input) = parts.next().zip(parts.next()).expect("a message has two parts");
    let name = name.as_str().unwrap_or_default();
    let outcome = match handlers.iter().find(|handler| handler.0 == name) {
        Some((_, handler)) => handler(input),
        None if name == "describe" => Ok(Value::array(handlers.iter().map(|handler| handler.0))),
        None => Err(format!("no handler {name}").into()),
    };
    match outcome {
        Ok(value) => sys::result(value.as_msgpack().as_ptr(), value.as_msgpack().len()),
        Err(error) => fail(&error.to_string()),
    }
}

/// Performs an operation of the plugin ABI, such as `find` or `http`. If it fails, the database knows the
/// cause and fails the call with it.
pub fn request(op: &str, args: Value) -> Result {
    let message = Value::array([op.into(), args]);
    let length = sys::host(message.as_msgpack().as_ptr(), message.as_msgpack().len());
    Ok(read(usize::try_from(length).map_err(|_| "the request failed")?))
}

/// Returns a document, or null.
pub fn get(collection: &str, id: impl Into<Value>) -> Result {
    request("get", object! { "collection" => collection, "id" => id.into() })
}

/// Returns the documents that match a filter.
pub fn find(collection: &str, filter: Value) -> Result<Vec<Value>> {
    Ok(request("find", object! { "collection" => collection, "filter" => filter })?.items().collect())
}

/// Stores a new document, and returns its ID.
pub fn insert(collection: &str, document: Value) -> Result {
    request("insert", object! { "collection" => collection, "document" => document })
}

/// Stores or replaces a document.
pub fn put(collection: &str, id: impl Into<Value>, document: Value) -> Result<()> {
    request("put", object! { "collection" => collection, "id" => id.into(), "document" => document }).map(drop)
}

/// Applies update operators, and reports whether the document exists or was created.
pub fn update(collection: &str, id: impl Into<Value>, update: Value, upsert: bool) -> Result<bool> {
    let args = object! { "collection" => collection, "id" => id.into(), "update" => update, "upsert" => upsert };
    Ok(request("update", args)?.as_bool() == Some(true))
}

/// Removes a document.
pub fn delete(collection: &str, id: impl Into<Value>) -> Result<()> {
    request("delete", object! { "collection" => collection, "id" => id.into() }).map(drop)
}

/// Returns the plugin's settings.
pub fn settings() -> Value {
    request("settings", Value::default()).unwrap_or_default()
}

/// Returns the time of the call, in milliseconds since 1970.
pub fn now() -> i64 {
    request("now", Value::default()).unwrap_or_default().as_millis().unwrap_or_default()
}

/// Writes a line to the plugin's log.
pub fn log(line: &str) {
    sys::log(line.as_ptr(), line.len());
}
