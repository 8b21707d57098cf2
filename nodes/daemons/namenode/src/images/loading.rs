//! Loads a namespace from an image on all cores. The shard hands out pieces of work and takes the results in their order. So the
//! work in flight is bounded, and the outcome does not depend on the number of cores.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesOrdered;
use hadal_blocks::BlockConfig;
use hadal_env::Compute;
use hadal_namesystem::{
    ChunkDone, ChunkWork, ImageError, ImageLoader, Loaded, Namesystem, NamesystemConfig, Section,
};

/// Pieces in flight per core: one that is worked on, and the next one ready.
const UNDER_WAY: usize = 2;

/// An [`ImageLoader`] whose work runs on other cores.
pub struct ImageLoading<C> {
    compute: C,
    loader: ImageLoader,
    /// The section of the last chunk.
    section: Section,
    under_way: FuturesOrdered<LocalBoxFuture<'static, ChunkDone>>,
}

impl<C: Compute> ImageLoading<C> {
    /// A loader that has read nothing yet. Of `config` only the settings of the retry cache are used.
    pub fn new(compute: C, config: &NamesystemConfig) -> Self {
        Self {
            compute,
            loader: ImageLoader::new(config),
            section: Section::Header,
            under_way: FuturesOrdered::new(),
        }
    }

    /// Takes the next chunk.
    ///
    /// # Errors
    /// [`ImageError`] of this chunk or of one before it.
    pub async fn feed(&mut self, section: Section, chunk: Bytes) -> Result<(), ImageError> {
        if section != self.section {
            self.take_until(0).await?;
            self.section = section;
        }
        match self.loader.begin(section, chunk)? {
            Some(work) => self.push(work).await,
            None => Ok(()),
        }
    }

    /// There are no more chunks.
    ///
    /// # Errors
    /// As [`Self::feed`], or when the sections contradict the header or each other.
    pub async fn finish(mut self) -> Result<Loaded, ImageError> {
        self.take_until(0).await?;
        for work in self.loader.end()? {
            self.push(work).await?;
        }
        self.take_until(0).await?;
        self.loader.finish()
    }

    async fn push(&mut self, work: ChunkWork) -> Result<(), ImageError> {
        let done = self.compute.compute(move || work.run());
        self.under_way.push_back(Box::pin(done));
        self.take_until(UNDER_WAY * self.compute.parallelism())
            .await
    }

    /// Takes results until no more than `most` pieces are in flight.
    async fn take_until(&mut self, most: usize) -> Result<(), ImageError> {
        while self.under_way.len() > most {
            let done = self.under_way.next().await.expect("some are under way");
            self.loader.take(done)?;
        }
        Ok(())
    }
}

/// As [`Namesystem::load`], with the sorting of the block map on other cores.
pub async fn namesystem_of<C: Compute>(
    compute: &C,
    config: NamesystemConfig,
    blocks: BlockConfig,
    seed: u64,
    image: Loaded,
) -> Namesystem {
    let mut namesystem = Namesystem::load(config, blocks, seed, image);
    let mut under_way = FuturesOrdered::new();
    for sorting in namesystem.take_sorting() {
        under_way.push_back(compute.compute(move || sorting.run()));
        if under_way.len() >= UNDER_WAY * compute.parallelism() {
            let sorted = under_way.next().await.expect("one was begun");
            namesystem.handle_sorted(sorted);
        }
    }
    while let Some(sorted) = under_way.next().await {
        namesystem.handle_sorted(sorted);
    }
    namesystem
}
