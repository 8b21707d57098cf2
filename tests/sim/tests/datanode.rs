//! Tests the real DataNode against scripted NameNodes and writers.

mod background;
mod buffers;
mod checksum;
mod disks;
mod federation;
mod heartbeats;
mod namenodes;
mod pipeline;
mod recovery;
mod scanner;
mod scene;
mod striped;
mod tokens;
mod trash;
mod users;
mod volumes;
mod write_buffers;
