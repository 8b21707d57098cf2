//! Reads the files in which operators list hosts, racks and groups.

use hadal_env::text;
use std::path::Path;

/// Maximum size of a list, in bytes.
const FILE_MAX: u64 = 4 << 20;

/// What people and their editors put around a name.
pub const QUOTES: [char; 10] = ['"', '\'', '`', '“', '”', '„', '‘', '’', '«', '»'];

/// Reads the file that the setting `key` names. An empty path counts as an empty file.
pub fn read(key: &str, file: &Path) -> Result<String, String> {
    if file.as_os_str().is_empty() {
        return Ok(String::new());
    }
    text::read_up_to(file, FILE_MAX)
        .map_err(|error| format!("cannot read {key} {}: {error}", file.display()))
}
