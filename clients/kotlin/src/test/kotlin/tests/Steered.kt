// An app that asks the test what to do at each step of its store and its token function.
// clients/tests/steered_phone.py describes the messages.

@file:OptIn(ExperimentalStdlibApi::class) // for hexadecimal text in Kotlin 2.1

package tests

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.asCoroutineDispatcher
import kotlinx.coroutines.launch
import quorumvault.BackupKey
import quorumvault.Connection
import quorumvault.EncryptedStore
import quorumvault.FileStore
import quorumvault.Json
import quorumvault.RemovableStore
import quorumvault.StateStore
import quorumvault.StateStoreException
import quorumvault.Vault
import quorumvault.VaultException
import quorumvault.json
import java.io.Closeable
import java.io.File
import java.util.Base64
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.CountDownLatch
import java.util.concurrent.Executors
import java.util.concurrent.atomic.AtomicLong
import javax.crypto.spec.SecretKeySpec
import kotlin.system.exitProcess
import kotlin.time.Duration.Companion.milliseconds

private val questions = ConcurrentHashMap<Long, CompletableFuture<Json>>()
private val lastQuestion = AtomicLong()

private class AppFailure : RuntimeException("a secret")

internal fun main() {
    val mainThread = CoroutineScope(Executors.newSingleThreadExecutor().asCoroutineDispatcher())
    var call: Job? = null
    System.`in`.bufferedReader().forEachLine { line ->
        val order = Json.parse(line)
        when (order.get<String>("order")) {
            "call" -> call = mainThread.launch { println(json("result" to resultOf(order))) }
            "cancel" -> call?.cancel()
            "answer" -> questions.remove(order.get<Long>("id"))!!.complete(order)
            "block-threads" -> blockSharedThreads()
        }
    }
    exitProcess(0)
}

/** Occupies every thread of `Dispatchers.Default` and `Dispatchers.IO` until the process ends. */
private fun blockSharedThreads() {
    val busy = CountDownLatch(1)
    val processors = maxOf(2, Runtime.getRuntime().availableProcessors())
    for ((threads, count) in listOf(Dispatchers.IO to maxOf(64, processors), Dispatchers.Default to processors)) {
        val started = CountDownLatch(count)
        repeat(count) {
            CoroutineScope(threads).launch {
                started.countDown()
                busy.await()
            }
        }
        started.await()
    }
}

private suspend fun resultOf(task: Json): Json = try {
    val vault = vault(task)
    val given = task.get<String?>("backup_key")?.let { BackupKey(Base64.getDecoder().decode(it)) }
    val key: BackupKey? = when (task.get<String>("operation")) {
        "register" -> vault.register(task["password"], given).backupKey
        "recover" -> vault.recover(task["password"]).backupKey
        "resume" -> vault.resumeRegistration().let { null }
        else -> vault.removeState(task["force"]).let { null }
    }
    json("kind" to "ok", "backup_key" to key?.toByteArray()?.let(Base64.getEncoder()::encodeToString))
} catch (_: CancellationException) {
    json("kind" to "cancelled")
} catch (error: VaultException) {
    json(
        "kind" to kindOf(error),
        "message" to error.message,
        "charged" to error.charged.name.lowercase(),
        "has_app_failure" to (error.cause is AppFailure),
    )
} catch (error: Exception) {
    json("kind" to "untyped", "message" to "$error")
}

private fun kindOf(error: VaultException): String = when (error) {
    is VaultException.Storage -> "storage/" + error.reason.name.lowercase().replace('_', '-')
    is VaultException.OtherAccount -> "tampered/other-account"
    is VaultException.Device -> "internal/device"
    else -> error.javaClass.simpleName.replace(Regex("(?<=.)(?=[A-Z])"), "-").lowercase()
}

private fun vault(task: Json): Vault {
    val file = FileStore(File(task.get<String>("state_file")))
    val steered = if (task["is_removable"]) SteeredRemovableStore(file) else SteeredStore(file)
    val key = task.get<String?>("state_key")?.let { SecretKeySpec(it.hexToByteArray(), "AES") }
    val store = if (key == null) steered else EncryptedStore(steered) { key }
    val connection = Connection(task["connection"], platformTrust = task["platform_trust"])
    return Vault(connection, store, task.get<Long>("timeout_ms").milliseconds) { step("token") { it["token"] } }
}

/** Blocks until the test has answered, and then does as it says. */
private fun <T> step(name: String, action: (answer: Json) -> T): T {
    val id = lastQuestion.incrementAndGet()
    val question = CompletableFuture<Json>().also { questions[id] = it }
    println(json("step" to name, "id" to id))
    val answer = question.get()
    when (answer.get<String>("how")) {
        "fail" -> throw AppFailure()
        "fail-afterwards" -> action(answer).also { throw AppFailure() }
        "damaged" -> throw StateStoreException.Damaged()
        "full" -> throw StateStoreException.Full()
        "no-space" -> File("/dev/full").writeText("state")
    }
    return action(answer)
}

private open class SteeredStore(private val file: FileStore) : StateStore {
    override fun lock(): Closeable? = step("lock") {
        file.lock()
    }?.let { Closeable { step("unlock") { _ -> it.close() } } }

    override fun load(): ByteArray? = step("load") { file.load() }

    override fun save(state: ByteArray) = step("save") { file.save(state) }
}

private class SteeredRemovableStore(private val file: FileStore) :
    SteeredStore(file),
    RemovableStore {
    override fun remove() = step("remove") { file.remove() }
}
