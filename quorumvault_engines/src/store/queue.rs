//! Passes batches from the event loop to the disk thread, which so never needs the GIL.

use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Instant;

use pyo3::prelude::*;

use super::tables::Batch;
use super::{Error, PyOp, StoreEnv, batch_from};

#[pyclass(frozen, module = "quorumvault_engines._engines")]
pub struct CommitQueue {
    /// None ends `serve`.
    submitted: Sender<Option<Batch>>,
    waiting: Mutex<Receiver<Option<Batch>>>,
    /// A pair of sockets that carries the seconds of each finished commit.
    disk_end: UnixStream,
    loop_end: UnixStream,
}

#[pymethods]
impl CommitQueue {
    #[new]
    fn new() -> PyResult<Self> {
        let (submitted, waiting) = channel();
        let (disk_end, loop_end) = UnixStream::pair()?;
        loop_end.set_nonblocking(true)?;
        Ok(Self {
            submitted,
            waiting: Mutex::new(waiting),
            disk_end,
            loop_end,
        })
    }

    fn submit(&self, ops: Option<Vec<PyOp>>) -> PyResult<()> {
        let sent = self.submitted.send(ops.map(batch_from).transpose()?);
        Ok(sent.map_err(Error::from)?)
    }

    fn serve(&self, py: Python<'_>, env: &StoreEnv) -> Result<(), Error> {
        py.detach(|| {
            let waiting = self.waiting.lock()?;
            while let Some(batch) = waiting.recv()? {
                let began = Instant::now();
                env.tables()?.commit(&batch)?;
                (&self.disk_end).write_all(&began.elapsed().as_secs_f64().to_ne_bytes())?;
            }
            Ok(())
        })
    }

    fn fileno(&self) -> RawFd {
        self.loop_end.as_raw_fd()
    }

    fn finished(&self) -> PyResult<Option<f64>> {
        let mut seconds = [0; 8];
        match (&self.loop_end).read_exact(&mut seconds) {
            Ok(()) => Ok(Some(f64::from_ne_bytes(seconds))),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
