//! The functions of `include/quorumvault.h`.

use crate::{Reply, invoke};

/// `quorumvault_reply`, followed by the owner of its bytes, which C does not see.
#[repr(C)]
pub struct RawReply {
    json: *const u8,
    json_length: usize,
    data: *const u8,
    data_length: usize,
    owner: Reply,
}

/// # Safety
/// Each pointer is null, or that many bytes can be read there until this returns.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorumvault_invoke(
    json: *const u8,
    json_length: usize,
    data: *const u8,
    data_length: usize,
) -> *mut RawReply {
    // SAFETY: the caller promises it.
    let reply = unsafe { invoke(borrowed(json, json_length), borrowed(data, data_length)) };
    Box::into_raw(Box::new(RawReply {
        json: reply.json.as_ptr(),
        json_length: reply.json.len(),
        data: reply.data.as_ptr(),
        data_length: reply.data.len(),
        owner: reply,
    }))
}

/// # Safety
/// `reply` is null, or a result of `quorumvault_invoke` that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorumvault_reply_free(reply: *mut RawReply) {
    if !reply.is_null() {
        // SAFETY: it came from `Box::into_raw`.
        drop(unsafe { Box::from_raw(reply) });
    }
}

unsafe fn borrowed<'a>(start: *const u8, length: usize) -> &'a [u8] {
    if start.is_null() {
        return &[];
    }
    // SAFETY: as for `quorumvault_invoke`.
    unsafe { std::slice::from_raw_parts(start, length) }
}
