//! What WebAssembly needs besides the functions of `c`: room for requests, and random numbers.

use quorumvault_core::Buffer;

/// The limit of `crypto.getRandomValues`.
const MAX_RANDOM_BYTES: usize = 65_536;

#[link(wasm_import_module = "quorumvault")]
unsafe extern "C" {
    fn random(start: *mut u8, length: usize);
}

#[expect(clippy::unnecessary_wraps, reason = "getrandom asks for this type")]
fn fill_randomly(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    for chunk in bytes.chunks_mut(MAX_RANDOM_BYTES) {
        // SAFETY: the host writes only these bytes.
        unsafe { random(chunk.as_mut_ptr(), chunk.len()) };
    }
    Ok(())
}

getrandom::register_custom_getrandom!(fill_randomly);

#[unsafe(no_mangle)]
pub extern "C" fn quorumvault_alloc(length: usize) -> *mut u8 {
    Box::into_raw(vec![0_u8; length].into_boxed_slice()).cast()
}

/// # Safety
/// `start` is a result of `quorumvault_alloc(length)` that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorumvault_free(start: *mut u8, length: usize) {
    // SAFETY: it came from `Box::into_raw` of a slice with this length.
    let bytes = unsafe { Box::from_raw(std::ptr::slice_from_raw_parts_mut(start, length)) };
    drop(Buffer::from(bytes.into_vec()));
}
