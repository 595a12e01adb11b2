// The app's token function and store see their own caller's user, wherever a server keeps it.

package tests

import kotlinx.coroutines.asContextElement
import kotlinx.coroutines.runBlocking
import quorumvault.BlockingVault
import quorumvault.Connection
import quorumvault.StateStore
import quorumvault.Vault
import quorumvault.VaultException
import java.io.Closeable
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.Executors
import java.util.concurrent.FutureTask
import java.util.concurrent.TimeUnit
import kotlin.concurrent.thread
import kotlin.coroutines.resume
import kotlin.coroutines.suspendCoroutine

private val USERS = listOf("alice", "bob", "carol")

internal const val DESCRIPTION = """HTTP/1.1 200 OK
X-Request-Id: {id}

{"cluster_id": "00112233-4455-6677-8899-aabbccddeeff", "name": "test", "limit": 10, "node": 1,
 "opaque_public_key": "nGNQHrQfZQV83ry_amzCsHySG1bTiuJbHLelyrO1eVg", "nodes": [{"id": 1, "seat": 1, "dc": "a"}],
 "suite": "OPAQUE-3DH-ristretto255-SHA512", "ksf": "argon2id-v19-t3-m65536-p4"}"""

internal fun contexts() {
    test("a blocking call has the inheritable thread-locals of its caller") {
        val app = App(InheritableThreadLocal())
        val vault = BlockingVault(app.connection, app) { app.giveUp() }
        app.serveAll { name ->
            app.user.set(name)
            vault.removeState()
            fails<VaultException.TokenFailed> { vault.status() }
        }
    }
    test("a token function keeps its caller's thread-locals when another user's thread resumes it") {
        val app = App(InheritableThreadLocal())
        val shared = Executors.newSingleThreadScheduledExecutor()
        val vault = Vault(app.connection, app) {
            suspendCoroutine { shared.schedule({ it.resume(Unit) }, 10, TimeUnit.MILLISECONDS) }
            app.giveUp()
        }
        app.serveAll { name ->
            app.user.set(name)
            runBlocking { vault.useStoreAndToken() }
        }
        shared.shutdown()
    }
    test("a call has the coroutine context of its caller") {
        val app = App(ThreadLocal())
        val vault = Vault(app.connection, app) { app.giveUp() }
        app.serveAll { name -> runBlocking(app.user.asContextElement(name)) { vault.useStoreAndToken() } }
    }
}

private suspend fun Vault.useStoreAndToken() {
    removeState()
    fails<VaultException.TokenFailed> { status() }
}

/** A server that notes which user its store and its token function see. */
private class App(val user: ThreadLocal<String?>) : StateStore {
    private val seen = ConcurrentHashMap.newKeySet<String>()
    private val node = Server(listOf(DESCRIPTION))
    val connection = Connection("${connectionFile(node.url)}", platformTrust = true)

    override fun lock() = Closeable { note("unlock") }.also { note("lock") }

    override fun load() = null.also { note("load") }

    override fun save(state: ByteArray) = note("save")

    fun giveUp(): String {
        note("token")
        error("there is no token")
    }

    /** Serves one user after the other, each on a new thread. */
    fun serveAll(request: (name: String) -> Unit) = node.use {
        for (name in USERS) {
            seen.clear()
            FutureTask { request(name) }.also { thread(block = it::run) }.get()
            same(listOf("lock", "load", "save", "token", "unlock").map { "$it $name" }.toSet(), seen)
        }
    }

    private fun note(step: String) {
        seen.add("$step ${user.get()}")
    }
}
