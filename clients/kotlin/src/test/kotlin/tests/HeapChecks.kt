// Streams in a JVM with a given heap. test_kotlin.py starts one JVM for a phone, and one for a server.

package tests

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart.UNDISPATCHED
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import quorumvault.BackupKey
import java.io.ByteArrayOutputStream
import java.io.IOException
import java.io.InputStream
import java.io.OutputStream
import java.util.concurrent.CountDownLatch
import java.util.concurrent.atomic.AtomicInteger
import kotlin.system.exitProcess

/** With a heap of 192 MiB. */
private const val PLACES_OF_A_PHONE = 48

private val key = BackupKey(ByteArray(32) { 9 })

/** It is longer than a segment, so that a stalled stream holds as much as it can. */
private val longPhoto = ByteArray(1_100_000)

/** Most photos are short, so that the test is quick. */
private val photo = ByteArray(1000)

internal fun main(arguments: Array<String>) {
    mapOf("phone" to ::phone, "server" to ::server).getValue(arguments.single())()
    exitProcess(if (failures == 0) 0 else 1)
}

private fun phone() {
    val oneForEachPlace = List(PLACES_OF_A_PHONE) { photo }
    test("1,000 photos wait for stalled uploads without threads, and are then all encrypted") {
        val earlier = liveThreads().toSet()
        val photos = List(1000) { if (it < PLACES_OF_A_PHONE) longPhoto else photo }
        val uploads = whileStalled(photos, PLACES_OF_A_PHONE) { uploads ->
            // A long pause of the JVM can look like a stalled input, which lets a few more streams begin.
            while ((liveThreads() - earlier).size > 2 * PLACES_OF_A_PHONE) delay(10)
            check(uploads.stalled.get() < 2 * PLACES_OF_A_PHONE)
        }
        same(1000, uploads.complete.get())
    }
    test("a call that waits is cancelled at once, and has read nothing") {
        whileStalled(oneForEachPlace) {
            val input = photo.inputStream()
            val earlier = liveThreads().toSet()
            val waiting = launch(start = UNDISPATCHED) { key.encrypt(input, ByteArrayOutputStream()) }
            while ((liveThreads() - earlier).none { it.state == Thread.State.TIMED_WAITING }) delay(10)
            waiting.cancelAndJoin()
            same(photo.size, input.available())
        }
    }
    test("calls that fail or are cancelled give their places back") {
        val broken = object : InputStream() {
            override fun read(): Int = throw IOException("broken")
        }
        repeat(2 * PLACES_OF_A_PHONE) {
            fails<IOException> { key.encrypt(broken, ByteArrayOutputStream()) }
            coroutineScope {
                launch(start = UNDISPATCHED) { key.encrypt(photo.inputStream(), ByteArrayOutputStream()) }.cancel()
            }
        }
        same(PLACES_OF_A_PHONE, whileStalled(oneForEachPlace) {}.complete.get())
    }
    test("a password is checked while all places for streams are taken") {
        whileStalled(oneForEachPlace) { key.makePasswordCheck("password") }
    }
    test("100 stalled inputs hold up no other stream, so calls can depend on each other") {
        val (stalled, mayEnd) = AtomicInteger() to CountDownLatch(1)
        val input = object : InputStream() {
            override fun read(): Int {
                stalled.incrementAndGet()
                mayEnd.await()
                return -1
            }
        }
        coroutineScope {
            try {
                repeat(100) { launch(Dispatchers.Unconfined) { key.encrypt(input, ByteArrayOutputStream()) } }
                while (stalled.get() < 100) delay(10)
                key.encrypt(photo.inputStream(), ByteArrayOutputStream())
            } finally {
                mayEnd.countDown()
            }
        }
    }
    pipes()
    waitingUsers()
}

private fun server() {
    test("400 stalled uploads hold up no other stream") {
        whileStalled(List(400) { photo }) { key.encrypt(photo.inputStream(), ByteArrayOutputStream()) }
    }
    stalledStreams()
}

/** Encrypts the [photos], and runs [action] when [running] of them have stalled. Then it lets all of them end. */
private suspend fun whileStalled(
    photos: List<ByteArray>,
    running: Int = photos.size,
    action: suspend CoroutineScope.(Uploads) -> Unit,
): Uploads = coroutineScope {
    val uploads = Uploads()
    try {
        for (each in photos) launch(Dispatchers.Unconfined) { key.encrypt(each.inputStream(), uploads.next(each)) }
        while (uploads.stalled.get() < running) delay(10)
        action(uploads)
    } finally {
        uploads.mayEnd.countDown()
    }
    uploads
}

private class Uploads {
    val mayEnd = CountDownLatch(1)
    val stalled = AtomicInteger()
    val complete = AtomicInteger()

    /** It stalls while it writes the longest segment of this photo. */
    fun next(photo: ByteArray): OutputStream = object : OutputStream() {
        override fun write(byte: Int) = error("the package writes arrays")

        override fun write(bytes: ByteArray, offset: Int, length: Int) {
            if (length < photo.size / 2) return
            stalled.incrementAndGet()
            mayEnd.await()
            check(bytes.isNotEmpty()) // Until here, the collector must keep the segment.
        }

        override fun flush() {
            complete.incrementAndGet()
        }
    }
}
