// A call needs none of the app's threads, and leaves none of its own.

package tests

import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitAll
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import quorumvault.BackupKey
import quorumvault.Connection
import quorumvault.FileStore
import quorumvault.Recovered
import quorumvault.Registered
import quorumvault.RegistrationId
import quorumvault.Vault
import quorumvault.VaultException
import quorumvault.WeakPasswordException
import quorumvault.ownThreads
import quorumvault.stretching
import java.io.ByteArrayOutputStream
import java.io.File
import java.util.concurrent.CountDownLatch
import java.util.concurrent.atomic.AtomicInteger
import java.util.logging.Handler
import java.util.logging.LogRecord
import java.util.logging.Logger
import kotlin.coroutines.suspendCoroutine
import kotlin.time.Duration.Companion.milliseconds

internal val CORES = Runtime.getRuntime().availableProcessors()

internal fun hosts() {
    val key = BackupKey(ByteArray(32) { 77 })

    test("calls work and end in time while the app blocks all threads of kotlinx.coroutines") { folder ->
        withBlockedDispatchers {
            key.makePasswordCheck("password")
            same(key, BackupKey.fromDigits(key.toDigits()))
            key.encrypt("Hello".byteInputStream(), ByteArrayOutputStream())
            listen().use { silent ->
                val vault = Vault(connection(silent), FileStore(File(folder, "state")), 200.milliseconds) { "token" }
                fails<VaultException.Unavailable> { vault.recover("password") }
            }
        }
    }
    test("no more computations run at once than there are cores") {
        val (running, most) = AtomicInteger() to AtomicInteger()
        val work = {
            most.accumulateAndGet(running.incrementAndGet(), ::maxOf)
            Thread.sleep(10)
            running.decrementAndGet()
        }
        coroutineScope { List(4 * CORES) { async { stretching(work) } }.awaitAll() }
        check(most.get() in 1..CORES)
    }
    test("a token function that is never resumed leaves no thread") { folder ->
        val earlier = liveThreads()
        withNode { connection ->
            coroutineScope {
                val asked = CountDownLatch(1)
                val vault =
                    Vault(connection, FileStore(File(folder, "state"))) { suspendCoroutine { asked.countDown() } }
                val call = launch { vault.status() }
                while (asked.count > 0) delay(10)
                call.cancel()
            }
        }
        while (!earlier.containsAll(liveThreads())) delay(10)
    }
    test("an Error of the token function reaches the caller, and the next call works") { folder ->
        withNode { connection ->
            val vault = Vault(connection, FileStore(File(folder, "state"))) { throw StackOverflowError() }
            fails<StackOverflowError> { vault.status() }
            vault.removeState()
        }
    }
    test("a log that throws does not cost the caller its result") { folder ->
        val records = AtomicInteger()
        val handler = object : Handler() {
            override fun publish(record: LogRecord) = error("record ${records.incrementAndGet()} is refused")

            override fun flush() = Unit

            override fun close() = Unit
        }
        val log = Logger.getLogger("quorumvault").apply { addHandler(handler) }
        val misspelt = connectionFile("https://localhost:1") + ("signingKeys" to listOf<String>())
        val vault = Vault(Connection("$misspelt", platformTrust = true), FileStore(File(folder, "state"))) { "token" }
        try {
            same(false, vault.abandonRegistration())
        } finally {
            log.removeHandler(handler)
        }
        same(1, records.get())
    }
    test("a weak password is an illegal argument with a reason, also with the app's key") { folder ->
        withNode { connection ->
            val vault = Vault(connection, FileStore(File(folder, "state"))) { "token" }
            val reasons = listOf("1", "777777", "Пароль").map { password ->
                val error = runCatching { vault.register(password, key) }.exceptionOrNull() as IllegalArgumentException
                (error as WeakPasswordException).reason.name
            }
            same(listOf("TOO_SHORT", "REPEATED", "COMMON"), reasons)
        }
    }
    test("neither a result nor an exception prints a secret") { folder ->
        listen().use { silent ->
            val vault = Vault(connection(silent), FileStore(File(folder, "state")), 100.milliseconds) { "hunter2" }
            val errors = listOf(
                runCatching { vault.register("hunter2", key) },
                runCatching { vault.recover("hunter2") },
                runCatching { vault.changePassword("hunter2", "hunter2\ud800") },
                runCatching { key.checkDigits("hunter2") },
                runCatching { key.checkPassword("hunter2", ByteArray(1)) },
            ).map { it.exceptionOrNull()!!.stackTraceToString() }
            val id = RegistrationId("id")
            val printed = "$errors $vault $key ${Registered(key, id)} ${Recovered(key, id)}"
            same(null, Regex("hunter2|77, 77|MMMM|TU1NTU1N").find(printed)?.value)
        }
    }
}

internal fun liveThreads() = Thread.getAllStackTraces().keys.filter { it.name.startsWith("quorumvault") }

private suspend fun withNode(body: suspend (Connection) -> Unit) =
    Server(listOf(DESCRIPTION)).use { body(Connection("${connectionFile(it.url)}", platformTrust = true)) }

/** After a delay, an unconfined coroutine goes on in the one thread that has the library's timers. */
private suspend fun withBlockedDispatchers(body: suspend () -> Unit) = coroutineScope {
    val dispatchers = List(maxOf(2, CORES)) { Dispatchers.Default } + List(maxOf(64, CORES)) { Dispatchers.IO }
    val (blocked, end) = CountDownLatch(dispatchers.size + 1) to CountDownLatch(1)
    val block = {
        blocked.countDown()
        end.await()
    }
    launch(ownThreads()) { withContext(Dispatchers.Unconfined) { delay(10).also { block() } } }
    dispatchers.asReversed().forEach { launch(it) { block() } }
    blocked.await()
    try {
        body()
    } finally {
        end.countDown()
    }
}
