// The threads of a call. None of them serves a second call, because a thread keeps the inheritable thread-locals of the
// thread that made it. A server keeps its signed-in user in those, so a pool would give one user's token to another's call.
// The dispatchers of kotlinx.coroutines are such pools, and the app may also have blocked all their threads.

package quorumvault

import kotlinx.coroutines.CoroutineDispatcher
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.asCoroutineDispatcher
import kotlinx.coroutines.async
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.sync.Semaphore
import kotlinx.coroutines.sync.withPermit
import java.io.Closeable
import java.util.concurrent.Executor
import java.util.concurrent.Executors
import kotlin.coroutines.CoroutineContext

/** A new thread for each piece of work. */
internal val ownThreads = Executor { daemon(it).start() }.asCoroutineDispatcher()

/** Each Argon2id takes 64 MiB, so no more run at once than there are cores. */
private val cores = Semaphore(Runtime.getRuntime().availableProcessors())

/** Makes all threads of one call descend from its caller's thread. */
internal class CallThreads : Closeable {
    private val first = Executors.newSingleThreadScheduledExecutor(::daemon)

    /** One thread with the call's timers, which must not block. The caller makes it by being the first to use it. */
    val loop: CoroutineDispatcher = first.asCoroutineDispatcher()

    /** For the app's suspending code. Any thread may resume that, even after the end of the call. */
    val forApp: CoroutineDispatcher = Descendants().asCoroutineDispatcher()

    override fun close() = first.shutdown()
}

/**
 * Runs each piece of work on a new thread that descends from the thread that has constructed this object.
 *
 * A thread inherits when it is made, and not when it starts. So each one makes the next, and none has to wait for work.
 */
private class Descendants : Executor {
    private val waiting = ArrayDeque<Runnable>()
    private var next: Thread? = makeThread()

    @Synchronized
    override fun execute(work: Runnable) {
        waiting.addLast(work)
        startNext()
    }

    private fun makeThread(): Thread = daemon { takeWork().run() }

    @Synchronized
    private fun takeWork(): Runnable {
        next = makeThread()
        return waiting.removeFirst().also { if (waiting.isNotEmpty()) startNext() }
    }

    private fun startNext() {
        next?.start()
        next = null
    }
}

/** A scope with the caller's coroutine context, for whose work the caller does not wait. */
internal suspend fun detachedScope(threads: CoroutineContext): CoroutineScope =
    CoroutineScope(currentCoroutineContext().minusKey(Job) + threads)

/** Runs work that may block. A caller that is cancelled does not wait for it. */
internal suspend fun <T> detached(threads: CoroutineContext, work: suspend () -> T): T {
    val result = detachedScope(threads).async { work() }
    try {
        return result.await()
    } finally {
        result.cancel()
    }
}

/** Runs work that keeps a core busy, as soon as one is free. */
internal suspend fun <T> computing(work: () -> T): T = detached(ownThreads) { cores.withPermit(work) }

/** A thread that does not keep the process alive if its work hangs. */
internal fun daemon(work: Runnable): Thread = Thread(work, "quorumvault").apply { isDaemon = true }
