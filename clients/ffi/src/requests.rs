//! Reads a request, and hands it to the core.

use quorumvault_core::file_encryption::{
    Decryptor, Encryptor, Framing, HEADER_BYTES, HeaderReader,
};
use quorumvault_core::passkey::{self, Answer, Salt};
use quorumvault_core::{
    Call, CertificateCheck, ConnectionSource, Error, ErrorKind, Input, Key, Result, Secret,
    SecretText, Task, check_certificate, digits, from_json, read_connection, stretch,
};
use serde::{Deserialize, Serialize};

use crate::handles::{Handle, Handles, unusable};
use crate::{MAX_REQUEST_BYTES, Reply};

static OBJECTS: Handles<Object> = Handles::new();

enum Object {
    Call(Box<Call>),
    Encryptor(Box<Encryptor>),
    Decryptor(Box<Decryptor>),
    HeaderReader(Box<HeaderReader>),
    Framing(Framing),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Op {
    Version,
    ReadConnection,
    Start,
    Step,
    CheckCertificate,
    Stretch,
    NewKey,
    KeyId,
    ShowDigits,
    ReadDigits,
    CheckDigits,
    BeginPasskey,
    AddPasskey,
    ReadPasskey,
    OpenPasskey,
    Encrypt,
    Decrypt,
    Feed,
    Finish,
    EncryptFraming,
    DecryptFraming,
    ReadHeader,
    NextSegment,
    Close,
}

/// One struct has the fields of all requests: a tagged enum would make serde copy every secret
/// into memory that is not wiped.
#[derive(Deserialize)]
struct Request {
    op: Op,
    handle: Option<Handle>,
    source: Option<ConnectionSource>,
    task: Option<Task>,
    check: Option<CertificateCheck>,
    text: Option<SecretText>,
    key_ids: Option<Vec<String>>,
    associated_data: Option<String>,
    length: Option<usize>,
    last: Option<bool>,
    salt: Option<Salt>,
    answers: Option<Vec<Answer>>,
    prf_output: Option<Secret>,
}

/// The field `input`, whose type depends on the request.
#[derive(Deserialize)]
struct WithInput<T> {
    input: T,
}

#[derive(Serialize)]
struct Opened {
    handle: Handle,
}

/// A framing, and the bytes of input that its next request is about.
#[derive(Serialize)]
struct Framed {
    handle: Handle,
    room: usize,
}

#[derive(Serialize)]
struct NextSegment {
    room: usize,
    /// What the host reports if its cipher finds that the segment is not authentic.
    refusal: Error,
}

#[derive(Serialize)]
struct Stretched {
    output: Secret,
}

pub fn perform(json: &[u8], data: &[u8]) -> Result<Reply> {
    if json.len().max(data.len()) > MAX_REQUEST_BYTES {
        return Err(ErrorKind::InvalidArgument.error(format!(
            "a request can have {MAX_REQUEST_BYTES} bytes: pass a file in smaller pieces"
        )));
    }
    let request: Request = from_json(json)?;
    let handle = || required(request.handle, "handle");
    let text = || required(request.text.as_deref(), "text");
    let last = || required(request.last, "last");
    let key = || Key::from_bytes(data);
    let associated_data = request.associated_data.unwrap_or_default().into_bytes();
    Ok(match request.op {
        Op::Version => Reply::ok(env!("CARGO_PKG_VERSION")),
        Op::ReadConnection => Reply::ok(read_connection(required(request.source, "source")?)?),
        Op::Start => open(Object::Call(
            Call::new(required(request.task, "task")?).into(),
        )),
        Op::Step => step(handle()?, from_json::<WithInput<Input>>(json)?.input)?,
        Op::CheckCertificate => {
            check_certificate(required(request.check, "check")?).map(Reply::ok)?
        }
        Op::Stretch => {
            let output = stretch(&from_json::<WithInput<Secret>>(json)?.input)?;
            Reply::ok(Stretched { output })
        }
        Op::NewKey => reply_with(&Key::random()?),
        Op::KeyId => Reply::ok(key()?.id()),
        Op::ShowDigits => Reply::ok(digits::show(&key()?)),
        Op::ReadDigits => reply_with(&match &request.key_ids {
            Some(key_ids) => digits::locate(text()?, key_ids)?,
            None => digits::read(text()?)?,
        }),
        Op::CheckDigits => digits::check(text()?, &key()?).map(Reply::ok)?,
        Op::BeginPasskey => Reply::data(passkey::begin(data)?.to_vec().into()),
        Op::AddPasskey => {
            let salt = required(request.salt, "salt")?;
            match passkey::add(data, &salt, &required(request.answers, "answers")?)? {
                Some(added) => Reply::with_data(added.durability, &added.blob),
                None => Reply::ok(()),
            }
        }
        Op::ReadPasskey => Reply::ok(passkey::read(data)?),
        Op::OpenPasskey => {
            let output = required(request.prf_output, "prf_output")?;
            Reply::with_data((), &passkey::open(data, &output)?)
        }
        Op::Encrypt => open(Object::Encryptor(
            Encryptor::new(&key()?, &associated_data)?.into(),
        )),
        Op::Decrypt => open(Object::Decryptor(
            Decryptor::new(&key()?, &associated_data).into(),
        )),
        Op::Feed => feed(handle()?, data)?,
        Op::Finish => finish(handle()?)?,
        Op::EncryptFraming => encrypt_framing(&key()?, &associated_data)?,
        Op::DecryptFraming => decrypt_framing(&key()?, &associated_data),
        Op::ReadHeader => read_header(handle()?, data, last()?)?,
        Op::NextSegment => next_segment(handle()?, required(request.length, "length")?, last()?)?,
        Op::Close => {
            OBJECTS.close(handle()?);
            Reply::ok(())
        }
    })
}

fn required<T>(value: Option<T>, name: &str) -> Result<T> {
    value.ok_or_else(|| ErrorKind::InvalidArgument.error(format!("the request lacks `{name}`")))
}

fn reply_with(key: &Key) -> Reply {
    Reply::data(key.as_bytes().to_vec().into())
}

fn open(object: Object) -> Reply {
    let handle = OBJECTS.open(object);
    Reply::ok(Opened { handle })
}

fn step(handle: Handle, input: Input) -> Result<Reply> {
    OBJECTS.with(handle, |object| {
        let Some(Object::Call(call)) = object else {
            return Err(unusable());
        };
        let step = call.step(input);
        if step.outcome.is_some() || step.error.is_some() {
            *object = None;
        }
        Ok(Reply::ok(step))
    })
}

fn feed(handle: Handle, data: &[u8]) -> Result<Reply> {
    OBJECTS.with(handle, |object| {
        let output = match object {
            Some(Object::Encryptor(encryptor)) => encryptor.feed(data),
            Some(Object::Decryptor(decryptor)) => decryptor.feed(data),
            _ => return Err(unusable()),
        };
        output.map(Reply::data).inspect_err(|_| *object = None)
    })
}

fn finish(handle: Handle) -> Result<Reply> {
    OBJECTS.with(handle, |object| match object.take() {
        Some(Object::Encryptor(encryptor)) => encryptor.finish().map(Reply::data),
        Some(Object::Decryptor(decryptor)) => decryptor.finish().map(Reply::data),
        other => {
            *object = other;
            Err(unusable())
        }
    })
}

fn encrypt_framing(key: &Key, associated_data: &[u8]) -> Result<Reply> {
    let (framing, file_key) = Framing::create(key, associated_data)?;
    let data = [&*file_key, framing.header()].concat().into();
    let room = framing.room();
    let handle = OBJECTS.open(Object::Framing(framing));
    Ok(Reply {
        data,
        ..Reply::ok(Framed { handle, room })
    })
}

fn decrypt_framing(key: &Key, associated_data: &[u8]) -> Reply {
    let reader = HeaderReader::new(key, associated_data);
    Reply::ok(Framed {
        handle: OBJECTS.open(Object::HeaderReader(reader.into())),
        room: HEADER_BYTES,
    })
}

fn read_header(handle: Handle, start: &[u8], last: bool) -> Result<Reply> {
    OBJECTS.with(handle, |object| {
        let Some(Object::HeaderReader(reader)) = object else {
            return Err(unusable());
        };
        let (framing, file_key) = reader.read(start, last).inspect_err(|_| *object = None)?;
        let room = framing.room();
        *object = Some(Object::Framing(framing));
        Ok(Reply::with_data(Framed { handle, room }, &*file_key))
    })
}

fn next_segment(handle: Handle, length: usize, last: bool) -> Result<Reply> {
    OBJECTS.with(handle, |object| {
        let Some(Object::Framing(framing)) = object else {
            return Err(unusable());
        };
        let (segment, room) = (framing.next_segment(length, last), framing.room());
        if last || segment.is_err() {
            *object = None;
        }
        let segment = segment?;
        let refusal = segment.refusal();
        let next = NextSegment { room, refusal };
        Ok(Reply::with_data(next, &segment.nonce))
    })
}
