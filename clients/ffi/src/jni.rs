//! `quorumvault.Native.invoke` for Kotlin and Java.

use std::ptr::null_mut;

use jni_sys::{JNIEnv, jbyteArray, jobject, jobjectArray, jsize};
use quorumvault_core::Buffer;

use crate::{MAX_REQUEST_BYTES, invoke};

/// Returns `[json, data]`, or null while the JVM has an `OutOfMemoryError` to throw.
///
/// # Safety
/// Only the JVM may call it, for a method `([B[B)[[B`.
#[unsafe(no_mangle)]
pub unsafe extern "system" fn Java_quorumvault_Native_invoke(
    env: *mut JNIEnv,
    _class: jobject,
    json: jbyteArray,
    data: jbyteArray,
) -> jobjectArray {
    // SAFETY: the JVM passes the environment of this thread, and byte arrays or null.
    unsafe { invoke_with_arrays(env, json, data) }.unwrap_or(null_mut())
}

unsafe fn invoke_with_arrays(
    env: *mut JNIEnv,
    json: jbyteArray,
    data: jbyteArray,
) -> Option<jobjectArray> {
    // SAFETY: the arguments are those that the JVM has passed.
    unsafe {
        let reply = invoke(&read(env, json)?, &read(env, data)?);
        let (json, data) = (write(env, &reply.json)?, write(env, &reply.data)?);
        let class = ((**env).v1_1.GetObjectClass)(env, json);
        let pair = present(((**env).v1_1.NewObjectArray)(env, 2, class, json))?;
        ((**env).v1_1.SetObjectArrayElement)(env, pair, 1, data);
        Some(pair)
    }
}

/// Copies an array, but no more than `invoke` needs to see that it is too long.
unsafe fn read(env: *mut JNIEnv, array: jbyteArray) -> Option<Buffer> {
    // SAFETY: the arguments are those that the JVM has passed.
    unsafe {
        if array.is_null() {
            return Some(Buffer::default());
        }
        let most = jsize::try_from(MAX_REQUEST_BYTES + 1).ok()?;
        let length = ((**env).v1_1.GetArrayLength)(env, array).min(most);
        let mut bytes = Buffer::from(vec![0_u8; length.try_into().ok()?]);
        ((**env).v1_1.GetByteArrayRegion)(env, array, 0, length, bytes.as_mut_ptr().cast());
        Some(bytes)
    }
}

unsafe fn write(env: *mut JNIEnv, bytes: &[u8]) -> Option<jbyteArray> {
    // SAFETY: the arguments are those that the JVM has passed.
    unsafe {
        let length = bytes.len().try_into().ok()?;
        let array = present(((**env).v1_1.NewByteArray)(env, length))?;
        ((**env).v1_1.SetByteArrayRegion)(env, array, 0, length, bytes.as_ptr().cast());
        Some(array)
    }
}

fn present(object: jobject) -> Option<jobject> {
    (!object.is_null()).then_some(object)
}
