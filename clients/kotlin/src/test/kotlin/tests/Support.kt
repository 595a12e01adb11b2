// What the tests of Checks.kt and PlatformChecks.kt share.

package tests

import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import quorumvault.Connection
import quorumvault.Json
import quorumvault.Transport
import quorumvault.Trust
import quorumvault.json
import java.io.File
import java.net.InetAddress
import java.net.ServerSocket
import java.nio.file.Files
import java.util.concurrent.atomic.AtomicInteger
import kotlin.concurrent.thread
import kotlin.time.Duration.Companion.seconds

internal var failures = 0

internal fun test(name: String, body: suspend (folder: File) -> Unit) {
    val folder = Files.createTempDirectory("quorumvault-test").toFile()
    runCatching { runBlocking { withTimeout(60.seconds) { body(folder) } } }.onFailure {
        failures++
        println("FAIL  $name\n${it.stackTraceToString()}")
    }
    folder.deleteRecursively()
}

internal fun same(expected: Any?, found: Any?) = check(expected == found) { "expected $expected, but found $found" }

internal inline fun <reified T : Throwable> fails(action: () -> Any?): T {
    val error = runCatching(action).exceptionOrNull()
    return error as? T ?: throw AssertionError("expected ${T::class.java.simpleName}", error)
}

internal fun listen() = ServerSocket(0, 50, InetAddress.getLoopbackAddress())

internal fun connectionFile(url: String) = json(
    "cluster_id" to "00112233-4455-6677-8899-aabbccddeeff",
    "endpoints" to listOf(json("url" to url, "node" to 1, "seat" to 1)),
)

internal fun connection(node: ServerSocket) =
    Connection("${connectionFile("http://localhost:${node.localPort}")}", platformTrust = true)

private val platformTrust = Trust(null)

/** Returns the status and the body of the answer, or why there was none. */
internal suspend fun Transport.post(
    url: String,
    timeoutMs: Int = 30_000,
    race: Json? = null,
    connectOnly: Boolean = false,
): String {
    val request = json(
        "method" to "POST",
        "url" to url,
        "headers" to json(),
        "body" to "",
        "peer" to json(),
        "timeout_ms" to timeoutMs,
        "connect_timeout_ms" to timeoutMs,
        "max_answer_bytes" to 5,
        "race" to race,
        "connect_only" to connectOnly,
    )
    val result: Json = send(request, platformTrust)
    return result.get<String?>("cause") ?: "${result.int("status")} ${result.get<String>("body")}"
}

/** Gives the answers to the requests of each connection in turn, and then closes it. `{id}` becomes the request's id. */
internal class Server(answers: List<String>) : AutoCloseable {
    private val listener = listen()
    val url = "http://localhost:${listener.localPort}/"
    val requests = AtomicInteger()

    init {
        thread(isDaemon = true) {
            while (!listener.isClosed) {
                runCatching {
                    listener.accept().use { socket ->
                        val reader = socket.getInputStream().bufferedReader()
                        for (answer in answers) {
                            val head = generateSequence { reader.readLine().ifEmpty { null } }.toList()
                            val id = head.find { it.startsWith("X-Request-Id") }.orEmpty().substringAfter(' ')
                            requests.incrementAndGet()
                            socket.getOutputStream().write(answer.replace("{id}", id).toByteArray())
                        }
                    }
                }
            }
        }
    }

    override fun close() = listener.close()
}
