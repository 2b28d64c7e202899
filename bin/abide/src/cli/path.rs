//! The option `--path` of the commands that start a service.

/// Parses the path at which a web framework serves the handlers. Returns it with a slash at its start and none at its
/// end.
pub(crate) fn mount_path(text: &str) -> Result<String, &'static str> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~%".contains(&byte));
    let segments = text.split('/').filter(|segment| !segment.is_empty());
    is_plain.then(|| segments.flat_map(|segment| ["/", segment]).collect()).ok_or("use a path such as /api/restate")
}
