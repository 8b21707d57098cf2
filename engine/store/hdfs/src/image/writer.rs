//! A streaming writer for uncompressed images.

use std::io::{self, Write};

use prost::Message;

use super::{MAGIC, proto};
use crate::Release;
use crate::storage::Role;

/// The output is written in pieces of about this many bytes.
const BUFFER_LEN: usize = 256 << 10;

/// Frames messages into sections. HDFS sorts the sections itself, so they can come in any order.
pub struct ImageWriter<'a> {
    out: &'a mut dyn Write,
    buffer: Vec<u8>,
    /// The length of the image so far, including the buffer.
    len: u64,
    summary: proto::FileSummary,
}

impl<'a> ImageWriter<'a> {
    /// Starts an image. `out` needs no buffer of its own.
    pub fn new(out: &'a mut dyn Write, release: Release) -> Self {
        Self {
            out,
            buffer: MAGIC.to_vec(),
            len: MAGIC.len() as u64,
            summary: proto::FileSummary {
                ondisk_version: 1,
                layout_version: release.layout(Role::NameNode).cast_unsigned(),
                codec: None,
                sections: Vec::new(),
            },
        }
    }

    /// Ends the current section, and starts the next one.
    pub fn section(&mut self, name: &str) {
        assert!(super::is_known(name), "HDFS has no section {name}");
        self.summary.sections.push(proto::Section {
            name: name.into(),
            length: 0,
            offset: self.len,
        });
    }

    /// Appends a message to the current section.
    pub fn message(&mut self, message: &impl Message) -> io::Result<()> {
        let len = append(&mut self.buffer, message)? as u64;
        let section = self.summary.sections.last_mut();
        section.expect("a section has been started").length += len;
        self.len += len;
        if self.buffer.len() >= BUFFER_LEN {
            self.out.write_all(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Writes the summary, and returns the image's length in bytes.
    pub fn finish(mut self) -> io::Result<u64> {
        let len = append(&mut self.buffer, &self.summary)? as u32;
        self.buffer.extend(len.to_be_bytes());
        self.out.write_all(&self.buffer)?;
        self.out.flush()?;
        Ok(self.len + u64::from(len) + 4)
    }
}

/// Returns the number of bytes appended.
fn append(buffer: &mut Vec<u8>, message: &impl Message) -> io::Result<usize> {
    let start = buffer.len();
    message.encode_length_delimited(buffer)?;
    Ok(buffer.len() - start)
}
