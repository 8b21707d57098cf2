//! Loads a namespace from an image using all cores. The shard hands out work items and collects the
//! results in order. This bounds the work in flight and makes the outcome independent of the number
//! of cores.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesOrdered;
use hadal_blocks::BlockConfig;
use hadal_env::Compute;
use hadal_namesystem::{
    ChunkDone, ChunkWork, ImageError, ImageLoader, Loaded, Namesystem, NamesystemConfig, Section,
};

/// The number of work items in flight per core: one running and one queued.
const IN_FLIGHT_PER_CORE: usize = 2;

/// An [`ImageLoader`] whose work runs on other cores.
pub struct ImageLoading<C> {
    compute: C,
    /// `None` while another core has it.
    loader: Option<ImageLoader>,
    /// The section that the previous chunk belonged to.
    section: Section,
    in_flight: FuturesOrdered<LocalBoxFuture<'static, ChunkDone>>,
}

impl<C: Compute> ImageLoading<C> {
    /// Creates a loader that has not read anything yet. Only the retry cache settings in `config`
    /// are used.
    pub fn new(compute: C, config: &NamesystemConfig) -> Self {
        Self {
            compute,
            loader: Some(config.image_loader()),
            section: Section::Header,
            in_flight: FuturesOrdered::new(),
        }
    }

    /// Feeds the next chunk to the loader.
    ///
    /// # Errors
    /// Returns an [`ImageError`] if this chunk or an earlier one is invalid.
    pub async fn feed(&mut self, section: Section, chunk: Bytes) -> Result<(), ImageError> {
        let work = if section == self.section {
            self.loader().begin(section, chunk)
        } else {
            self.drain_to(0).await?;
            self.section = section;
            self.offload(move |loader| loader.begin(section, chunk))
                .await
        };
        match work? {
            Some(work) => self.push(work).await,
            None => Ok(()),
        }
    }

    /// Finishes loading after the last chunk.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::feed`], or if the sections contradict the header or
    /// each other.
    pub async fn finish(mut self) -> Result<Loaded, ImageError> {
        self.drain_to(0).await?;
        for work in self.offload(ImageLoader::end).await? {
            self.push(work).await?;
        }
        self.drain_to(0).await?;
        let loader = self.loader.take().expect("no step is running");
        self.compute.compute(move || loader.finish()).await
    }

    fn loader(&mut self) -> &mut ImageLoader {
        self.loader.as_mut().expect("no step is running")
    }

    /// Runs a step that ends a section on another core, because it may visit every directory.
    async fn offload<T: Send + 'static>(
        &mut self,
        step: impl FnOnce(&mut ImageLoader) -> T + Send + 'static,
    ) -> T {
        let mut loader = self.loader.take().expect("no step is running");
        let (result, loader) = self
            .compute
            .compute(move || (step(&mut loader), loader))
            .await;
        self.loader = Some(loader);
        result
    }

    async fn push(&mut self, work: ChunkWork) -> Result<(), ImageError> {
        let done = self.compute.compute(move || work.run());
        self.in_flight.push_back(Box::pin(done));
        self.drain_to(IN_FLIGHT_PER_CORE * self.compute.parallelism())
            .await
    }

    /// Collects results until at most `limit` work items are in flight.
    async fn drain_to(&mut self, limit: usize) -> Result<(), ImageError> {
        while self.in_flight.len() > limit {
            let done = self.in_flight.next().await.expect("work is in flight");
            self.loader().take(done)?;
        }
        Ok(())
    }
}

/// Like [`Namesystem::load`], but sorts the block map on other cores.
pub async fn namesystem_of<C: Compute>(
    compute: &C,
    config: NamesystemConfig,
    blocks: BlockConfig,
    seed: u64,
    image: Loaded,
) -> Namesystem {
    let loading = compute.compute(move || Namesystem::load(config, blocks, seed, image));
    let mut namesystem = loading.await;
    let mut in_flight = FuturesOrdered::new();
    for sorting in namesystem.take_sorting() {
        in_flight.push_back(compute.compute(move || sorting.run()));
        if in_flight.len() >= IN_FLIGHT_PER_CORE * compute.parallelism() {
            let sorted = in_flight.next().await.expect("work is in flight");
            namesystem.handle_sorted(sorted);
        }
    }
    while let Some(sorted) = in_flight.next().await {
        namesystem.handle_sorted(sorted);
    }
    namesystem
}
