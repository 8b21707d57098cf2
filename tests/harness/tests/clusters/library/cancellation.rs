//! Tests that writers make progress even if every future is dropped after one poll.

use super::{content, with_cluster};
use hadal_client::{Bytes, CreateOptions, StageOptions};
use std::future::poll_fn;
use std::pin::pin;

/// Creates the future again for every poll, like a `select!` whose other branch always wins.
macro_rules! canceled {
    ($future:expr) => {
        poll_fn(|cx| pin!($future).poll(cx)).await
    };
}

#[test]
fn canceled_calls_continue_where_they_stopped() {
    with_cluster(3, async |builder| {
        let client = builder.set("client.block_size", "1MiB").build().await?;
        let data = Bytes::from(content(3_500_000));
        // Two writes, so that the second one has to wait for the first.
        let ends = [2_000_000, data.len()];

        let mut log = client.create_with("/log", &CreateOptions::new()).await?;
        for end in ends {
            canceled!(async {
                match data.slice(log.position() as usize..end) {
                    rest if rest.is_empty() => Ok(()),
                    rest => log.write_bytes(rest).await,
                }
            })?;
        }
        canceled!(log.sync_data())?;
        assert_eq!(client.open("/log").await?.len(), data.len() as u64);
        canceled!(log.sync_all())?;
        assert_eq!(client.metadata("/log").await?.len(), data.len() as u64);
        canceled!(log.close())?;
        assert!(!client.metadata("/log").await?.is_being_written());
        assert!(client.read("/log").await? == data);

        let mut staged = client.stage("/staged", &StageOptions::new()).await?;
        for end in ends {
            canceled!(async {
                match data.slice(staged.position() as usize..end) {
                    rest if rest.is_empty() => Ok(()),
                    rest => staged.write_bytes(rest).await,
                }
            })?;
        }
        canceled!(staged.finish())?;
        assert_eq!(canceled!(staged.publish())?.len(), data.len() as u64);
        assert!(client.read("/staged").await? == data);
        Ok(())
    });
}
