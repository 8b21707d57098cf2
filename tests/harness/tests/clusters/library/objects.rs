//! Tests staged files, multipart uploads and relayed streams.

use super::{content, kind, paths, with_cluster};
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use hadal_client::{
    Attributes, BucketName, Bytes, Checksum, ChecksumAlgorithm, Client, ClientBuilder,
    CompleteOptions, Condition, CreateOptions, ETag, ObjectOptions, PublishOptions, Reason, Result,
    StageOptions,
};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The cases run in one test so that they can share a cluster.
#[test]
fn objects_change_atomically() {
    with_cluster(3, async |builder| {
        let client = builder.clone().build().await?;
        conditions_and_metadata(&client).await?;
        reader_finishes_a_replaced_file(&client).await?;
        reader_stays_in_the_snapshot_of_its_bucket(&client).await?;
        abandoned_files_are_discarded(&client).await?;
        temporary_names_stand_in(&client).await?;
        multipart_upload(&client, &builder.clone().build().await?).await?;
        stalled_streams_release_their_memory(builder).await?;
        Ok(())
    });
}

fn reason<T: std::fmt::Debug>(result: Result<T>) -> Option<Reason> {
    result.unwrap_err().reason()
}

async fn until<F: Future<Output = bool>>(holds: impl Fn() -> F) {
    let polling = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let outcome = timeout(Duration::from_secs(100), polling).await;
    outcome.expect("the condition never held");
}

async fn conditions_and_metadata(client: &Client) -> Result<()> {
    let attributes = Attributes {
        headers: [("content-type".into(), "text/csv".into())].into(),
        user: [("color".into(), "blue".into())].into(),
    };
    let checksum = Some(Checksum {
        algorithm: ChecksumAlgorithm::Crc32,
        composite: false,
        value: vec![1, 2, 3, 4],
    });
    let options = StageOptions::new()
        .attributes(attributes.clone())
        .implicit_parents(true)
        .relayed(true)
        .condition(Condition::Absent);
    let mut first = client.stage("/a/b/f", &options).await?;
    let mut second = client.stage("/a/b/f", &options).await?;
    let mut data = Bytes::from(content(70_004));
    for len in [1, 9_000, 9_000, 2, 52_000, 0, 1] {
        first.write_bytes(data.split_to(len)).await?;
    }
    assert!(!client.try_exists("/a").await?);
    let digest = PublishOptions::new().digest([7; 16], checksum.clone());
    let published = first.publish_with(&digest).await?;
    assert_eq!(
        reason(second.publish().await),
        Some(Reason::ConditionFailed)
    );
    first.discard().await?;
    second.discard().await?;

    let (object, file) = client.open_object("/a/b/f").await?;
    assert!(file.read_at(..).await? == content(70_004));
    assert_eq!(object.metadata().etag(), ETag::from_md5([7; 16]));
    assert_eq!(object.metadata().version(), published.version());
    assert_eq!(object.attributes(), &attributes);
    assert_eq!(object.checksum(), checksum.as_ref());
    assert_eq!(
        kind(client.open_object("/a").await),
        ErrorKind::IsADirectory
    );

    let mut appender = client.append("/a/b/f").await?;
    appender.write_bytes(content(2 << 20).into()).await?;
    appender.close().await?;
    for stale in [
        Condition::Matches(published.etag()),
        Condition::matching("?"),
    ] {
        let removed = client.remove_object("/a/b/f", stale).await;
        assert_eq!(reason(removed), Some(Reason::ConditionFailed));
    }
    let current = Condition::Matches(client.metadata("/a/b/f").await?.etag());
    assert!(client.remove_object("/a/b/f", current).await?);
    assert!(!client.try_exists("/a").await?);
    Ok(())
}

async fn reader_finishes_a_replaced_file(client: &Client) -> Result<()> {
    let data = content(2_500_000);
    let options = StageOptions::new().file(CreateOptions::new().block_size(1 << 20));
    let mut writer = client.stage("/old", &options).await?;
    writer.write_bytes(data.clone().into()).await?;
    writer.publish().await?;
    // With this hint, the reader has to locate the first blocks after the file is gone.
    let at_end = ObjectOptions::new().offset(2_400_000);
    let (_, file) = client.open_object_with("/old", &at_end).await?;
    client.write("/old", "new").await?;
    let chunks: Vec<_> = file.relay(3..).try_collect().await?;
    assert!(chunks.concat() == data[3..]);
    assert_eq!(client.read_to_string("/old").await?, "new");
    Ok(())
}

async fn reader_stays_in_the_snapshot_of_its_bucket(client: &Client) -> Result<()> {
    let (data, bucket) = (content(1_500_000), BucketName::new("frozen").unwrap());
    client.create_dir("/live").await?;
    let options = StageOptions::new().file(CreateOptions::new().block_size(1 << 20));
    let mut writer = client.stage("/live/f", &options).await?;
    writer.write_bytes(data.clone().into()).await?;
    writer.publish().await?;
    client.admin().allow_snapshots("/live").await?;
    let snapshot = client.create_snapshot("/live", None).await?;
    client.add_bucket(&bucket, &snapshot).await?;
    let (path, at_end) = (bucket.path() + "/f", ObjectOptions::new().offset(1_400_000));
    let refused = client.truncate(&path, 0).await;
    assert_eq!(kind(refused), ErrorKind::PermissionDenied);
    client.remove_file("/live/f").await?;
    let (_, file) = client.open_object_with(&path, &at_end).await?;
    let chunks: Vec<_> = file.relay(..).try_collect().await?;
    assert!(chunks.concat() == data);
    Ok(())
}

async fn abandoned_files_are_discarded(client: &Client) -> Result<()> {
    client.write("/kept", "old").await?;
    let options = StageOptions::new();
    drop(futures_util::poll!(Box::pin(
        client.stage("/kept", &options)
    )));
    let mut writer = client.stage("/kept", &options).await?;
    writer.write_bytes(content(1_500_000).into()).await?;
    let is_clean = || async move { client.core().list_open_files("/").await.unwrap().is_empty() };
    assert!(!is_clean().await);
    drop(writer);
    until(is_clean).await;
    assert_eq!(client.read_to_string("/kept").await?, "old");

    // Whether or not a canceled publish takes effect, one of the files must remain.
    let mut writer = client.stage("/kept", &options).await?;
    drop(futures_util::poll!(Box::pin(writer.publish())));
    writer.discard().await?;
    assert!(client.try_exists("/kept").await?);
    Ok(())
}

async fn temporary_names_stand_in(client: &Client) -> Result<()> {
    let named = |condition| {
        StageOptions::new()
            .temporary_name(true)
            .condition(condition)
    };
    let mut first = client.stage("/named/f", &named(Condition::Absent)).await?;
    let mut second = client.stage("/named/f", &named(Condition::Absent)).await?;
    assert!(client.try_exists(first.temporary_path().unwrap()).await?);
    first.write_bytes("first".into()).await?;
    let published = first.publish().await?;
    assert_eq!(
        reason(second.publish().await),
        Some(Reason::ConditionFailed)
    );
    second.discard().await?;
    assert_eq!(paths(client.read_dir("/named").await?).await, ["/named/f"]);
    assert_eq!(client.metadata("/named/f").await?.etag(), published.etag());
    let update = client.stage("/named/f", &named(Condition::Exists)).await;
    assert_eq!(kind(update), ErrorKind::Unsupported);
    Ok(())
}

async fn multipart_upload(client: &Client, other: &Client) -> Result<()> {
    let upload = client
        .create_upload("/m", &StageOptions::new(), None)
        .await?;
    for (number, text) in [(7, "world"), (2, "hello, "), (3, "unused")] {
        let mut part = upload.stage_part(number, true, None).await?;
        part.write_bytes(text.into()).await?;
        part.finish([number as u8; 16], None).await?;
    }
    let listed: Vec<_> = other.list_uploads("/", "", None).try_collect().await?;
    let resumed = other.upload("/m", listed[0].id.to_string().parse()?);
    let page = resumed.list_parts(2, 1).await?;
    assert_eq!((page.parts[0].number, page.is_truncated), (3, true));

    let (parts, options) = ([(2, [2; 16]), (7, [7; 16])], CompleteOptions::new());
    let wrong = resumed.complete(&[(2, [0; 16])], &options).await;
    assert_eq!(reason(wrong), Some(Reason::InvalidPart));
    let small = resumed
        .complete(&parts, &options.clone().min_part_len(8))
        .await;
    assert_eq!(reason(small), Some(Reason::PartTooSmall));
    let published = resumed.complete(&parts, &options).await?;
    assert_eq!(upload.complete(&parts, &options).await?, published);
    assert_eq!(client.read_to_string("/m").await?, "hello, world");
    let object = client
        .object_with("/m", &ObjectOptions::new().parts(true))
        .await?;
    assert_eq!((published.etag().parts(), object.parts()[1].len), (2, 5));
    assert_eq!(
        reason(upload.list_parts(0, 1).await),
        Some(Reason::NoSuchUpload)
    );
    Ok(())
}

async fn stalled_streams_release_their_memory(builder: ClientBuilder) -> Result<()> {
    let client = &builder.memory_budget(32 << 20).build().await?;
    let data = Bytes::from(content(5 << 20));
    let is_released = || async move { client.stats().reserved_memory == 0 };
    let mut writer = client
        .stage("/slow", &StageOptions::new().relayed(true))
        .await?;
    writer.write_bytes(data.slice(..3_000_000)).await?;
    writer.wait_for(until(is_released)).await?;
    writer.write_bytes(data.slice(3_000_000..)).await?;
    writer.publish().await?;

    let file = client.open("/slow").await?;
    let mut relays: Vec<_> = (0..200).map(|_| file.relay(..)).collect();
    let reads: Vec<_> = relays.iter_mut().map(|it| it.next_chunk()).collect();
    let first = try_join_all(reads).await?.remove(0).unwrap();
    until(is_released).await;
    let rest: Vec<_> = relays.remove(0).try_collect().await?;
    assert!([first, rest.concat().into()].concat() == data);
    Ok(())
}
