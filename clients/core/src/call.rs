//! One call, which its host drives step by step.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use crate::effect::{Input, Step};
use crate::error::{ErrorKind, Result};
use crate::flows;
use crate::host::{Host, Millis};
use crate::memory::Memory;
use crate::task::{Outcome, Task};

/// Later than any real clock, and early enough that no sum of times overflows.
const END_OF_TIME: Millis = 1 << 52;

type Flow = Pin<Box<dyn Future<Output = Result<Outcome>> + Send>>;

/// A [`Task`] that is under way. Dropping it is as safe as a kill of the process.
pub struct Call {
    host: Host,
    /// None after the end.
    flow: Option<Flow>,
}

impl Call {
    /// Prepares a call. Nothing happens before the first step, which also reports bad arguments.
    #[must_use]
    pub fn new(task: Task) -> Self {
        Self::remembering(task, Memory::default())
    }

    /// Prepares a call that uses what earlier calls have left in `memory`, and adds to it.
    #[must_use]
    pub fn remembering(task: Task, memory: Memory) -> Self {
        let host = Host::default();
        host.mailbox().deadline = END_OF_TIME;
        Self {
            flow: Some(Box::pin(flows::run(host.clone(), task, memory))),
            host,
        }
    }

    /// Takes the result of one effect, and goes on until the call has to wait again or is over.
    pub fn step(&mut self, input: Input) -> Step {
        self.receive(input);
        let end = match &mut self.flow {
            Some(flow) => flow.as_mut().poll(&mut Context::from_waker(Waker::noop())),
            None => Poll::Ready(Err(ErrorKind::Internal.error("the call is already over"))),
        };
        if end.is_ready() {
            self.flow = None;
        }
        let mut step = std::mem::take(&mut self.host.mailbox().step);
        match end {
            Poll::Ready(Ok(outcome)) => step.outcome = Some(outcome),
            Poll::Ready(Err(error)) => step.error = Some(error),
            Poll::Pending => {}
        }
        step
    }

    fn receive(&mut self, input: Input) {
        let mut mailbox = self.host.mailbox();
        let elapsed = input.now_ms - *mailbox.began_ms.get_or_insert(input.now_ms);
        mailbox.now = (elapsed as Millis).clamp(mailbox.now, END_OF_TIME);
        mailbox.date_ms = mailbox
            .date_ms
            .or(input.date_ms.map(|ms| (ms as Millis).min(END_OF_TIME)));
        let position = mailbox.open.iter().position(|id| Some(*id) == input.id);
        if let (Some(position), Some(result)) = (position, input.result) {
            let id = mailbox.open.remove(position);
            mailbox.finish(id, result);
        }
    }
}
