// The threads of a call. None of them serves a second call, because a thread keeps the inheritable thread-locals of the
// thread that made it. A server keeps its signed-in user in those, so a pool would give one user's token to another's call.

package quorumvault

import kotlinx.coroutines.CoroutineDispatcher
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Job
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.asCoroutineDispatcher
import kotlinx.coroutines.async
import kotlinx.coroutines.currentCoroutineContext
import java.io.Closeable
import java.util.concurrent.Executor
import java.util.concurrent.Executors
import kotlin.coroutines.CoroutineContext

/** `Dispatchers.IO` has a limit, so blocked work could leave it no thread with which to end a call at its deadline. */
internal val ownThreads = Executor { daemon(it).start() }.asCoroutineDispatcher()

/** Makes all threads of one call descend from its caller's thread. */
internal class CallThreads : Closeable {
    private val first = Executors.newSingleThreadExecutor(::daemon)
    private val appWork = SupervisorJob().apply { invokeOnCompletion { first.shutdown() } }

    /** One thread, which must not block. The caller makes it by being the first to use it. */
    val loop: CoroutineDispatcher = first.asCoroutineDispatcher()

    /** For the app's suspending code. Any thread may resume that, so the loop makes the thread on which it goes on. */
    val forApp: CoroutineContext =
        appWork + Executor { work -> first.execute { daemon(work).start() } }.asCoroutineDispatcher()

    /** The loop's thread ends as soon as the app's code has. */
    override fun close() {
        appWork.complete()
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

/** A thread that does not keep the process alive if its work hangs. */
internal fun daemon(work: Runnable): Thread = Thread(work, "quorumvault").apply { isDaemon = true }
