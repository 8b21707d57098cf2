//! The parts of the output stream that are specific to striped files.

use super::{BlockCursor, DfsOutputStream};
use crate::error::ClientError;
use crate::pipeline::GroupWriter;
use bytes::Bytes;
use hadal_datastream::Striper;
use hadal_env::Runtime;
use hadal_proto::client::LocatedBlock;
use hadal_proto::erasure::EcPolicy;
use hadal_proto::{Fault, FaultClass};
use hadal_types::Block;

impl<R: Runtime> DfsOutputStream<R> {
    /// Returns the file's erasure coding policy if it is striped, in which case it cannot be
    /// flushed.
    #[must_use]
    pub fn ec_policy(&self) -> Option<EcPolicy> {
        self.file.ec_policy
    }

    /// Checks that the stream is open and that its file is not striped.
    pub(super) fn ready_to_flush(&mut self) -> Result<(), ClientError> {
        self.check_open()?;
        let Some(policy) = self.ec_policy() else {
            return Ok(());
        };
        let message = format!(
            "hflush and hsync are not supported for {}, because it is striped with {policy}; close the file to make it durable, or write it replicated and convert it later with `hadal ec -convert`",
            self.file.path
        );
        Err(Fault::new(FaultClass::Unsupported, message).into())
    }

    fn striper(&mut self) -> &mut Striper {
        self.striper.as_deref_mut().expect("the file is striped")
    }

    pub(super) async fn write_striped(&mut self, mut data: Bytes) -> Result<(), ClientError> {
        loop {
            // This comes first, to finish whatever a canceled call left undone.
            self.send_stripe().await?;
            if data.is_empty() {
                return Ok(());
            }
            self.striper().fill(&mut data);
        }
    }

    /// Finishes the current group, if there is one.
    pub(super) async fn end_group(&mut self) -> Result<(), ClientError> {
        self.striper().end_group();
        self.send_stripe().await
    }

    /// Sends the buffered stripe if it is ready, and finishes the group after its last stripe.
    async fn send_stripe(&mut self) -> Result<(), ClientError> {
        let preallocated = if self.striper().has_stripe() {
            self.enter_group()
        } else {
            None
        };
        let (Some(striper), BlockCursor::InGroup(group)) = (&mut self.striper, &mut self.cursor)
        else {
            return Ok(());
        };
        let (policy, length) = (striper.policy(), striper.position());
        let outcome = group
            .set_up(policy, length, preallocated, &mut self.avoided)
            .await;
        if let Err(error) = outcome {
            return Err(self.allocation_failed(error).await);
        }
        if let Some(cells) = striper.take_stripe() {
            group.push(cells);
        }
        if !striper.is_ending() {
            return group.send().await;
        }
        let block = group.finish(&mut self.avoided).await?;
        self.finished += striper.next_group();
        let last = Some(Block { length, ..block });
        self.cursor = BlockCursor::Between { last };
        Ok(())
    }

    /// Moves the cursor into a new group, unless it is in one. Returns the new group's locations if
    /// it was allocated along with the file.
    fn enter_group(&mut self) -> Option<LocatedBlock> {
        let (previous, unusable, preallocated) = match &self.cursor {
            BlockCursor::Between { last } => (*last, None, None),
            BlockCursor::Abandoning(block) => (None, Some(*block), None),
            BlockCursor::BeforeFirst(first) => (None, None, Some(first.clone())),
            BlockCursor::InGroup(_) => return None,
            BlockCursor::Inside(_) => unreachable!("a striped file has no replicated blocks"),
        };
        let group = GroupWriter::new(self.dfs.clone(), self.file.clone(), previous, unusable);
        self.cursor = BlockCursor::InGroup(Box::new(group));
        preallocated
    }
}
