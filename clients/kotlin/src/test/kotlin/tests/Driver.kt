// The Kotlin package as a client of `quorumvault conformance`: one result for each line with a task.

@file:OptIn(ExperimentalStdlibApi::class) // for hexadecimal text in Kotlin 2.1

package tests

import kotlinx.coroutines.runBlocking
import quorumvault.BackupKey
import quorumvault.Connection
import quorumvault.FileStore
import quorumvault.Json
import quorumvault.PasskeyException
import quorumvault.Passkeys
import quorumvault.Replace
import quorumvault.StateStore
import quorumvault.Vault
import quorumvault.VaultException
import quorumvault.json
import java.io.File
import java.io.IOException
import java.io.InputStream
import java.io.OutputStream

private val FEATURES = listOf(
    "token-renewal", "sign-in", "password-change", "failing-state",
    "second-form", "nfd-setting", "if-absent", "succession", "retired", "ranges", "saved-attempts",
    "signed-shares", "one-proof", "second-opinions", "final-deletion",
)

internal fun main() = System.`in`.bufferedReader().forEachLine { line ->
    val result = try {
        runBlocking { perform(Json.parse(line)) }
    } catch (error: VaultException) {
        json(
            "outcome" to outcomeOf(error),
            "message" to error.message + (error as? VaultException.Unavailable)?.obstacle?.let { " [$it]" }.orEmpty(),
            "charged" to error.charged.name.lowercase(),
            "guesses_remaining" to (error as? VaultException.WrongPassword)?.guessesRemaining,
        )
    } catch (error: PasskeyException) {
        json("outcome" to "error", "message" to error.message)
    } catch (error: IllegalArgumentException) {
        json("outcome" to "error", "message" to error.message)
    }
    println(result + ("features" to FEATURES))
}

private suspend fun perform(task: Json): Json {
    val ok = json("outcome" to "ok")
    when (task.get<String>("operation")) {
        "register" -> vault(task).register(task["password"], key(task), replace(task))

        "resume" -> vault(task).resumeRegistration()

        "recover" ->
            return ok +
                ("backup_key" to vault(task).recover(task["password"]).backupKey.toByteArray().toHexString())

        "change-password" -> vault(task).changePassword(task["password"], task["new_password"])

        "status" -> return ok + ("guesses_remaining" to vault(task).status().guessesRemaining)

        "delete" -> if (task.get<Boolean?>("final") == true) vault(task).delete(final = true) else vault(task).delete()

        "encrypt" -> convert(task, key(task)::encrypt)

        "decrypt" -> convert(task, key(task)::decrypt)

        "add-passkey" -> blob(task).writeBytes(passkeys(task).addBesidePassword(key(task), vault(task)).blob)

        "use-passkey" ->
            return ok + ("backup_key" to passkeys(task).recover(blob(task).readBytes()).toByteArray().toHexString())

        else -> return json("outcome" to "error", "message" to "unknown operation")
    }
    return ok
}

private suspend fun convert(task: Json, cipher: suspend (InputStream, OutputStream, String) -> Unit) {
    File(task.get<String>("source")).inputStream().use { source ->
        File(task.get<String>("target")).outputStream().use { cipher(source, it, task["associated_data"]) }
    }
}

private fun passkeys(task: Json) = Passkeys(SoftAuthenticator(task.get<String>("secret").hexToByteArray()))

private fun blob(task: Json) = File(task.get<String>("blob"))

private fun key(task: Json) = BackupKey(task.get<String>("backup_key").hexToByteArray())

private fun replace(task: Json) = when {
    task.get<Boolean?>("replace") == true -> Replace.ANY
    task.get<Boolean?>("if_absent") == true -> Replace.NOTHING
    else -> Replace.OWN
}

private fun vault(task: Json): Vault {
    // Each vault's connection file is named after its cluster, as in the task's ranges.
    val previous: Json? = task["previous"]
    val vaults = listOfNotNull(task, previous).associateBy { it.get<String>("cluster_id") }
    val main = when {
        task.get<Any?>("ranges") != null -> json("ranges" to task["ranges"])
        previous != null -> json("current" to task["cluster_id"], "previous" to previous["cluster_id"])
        task.get<Any?>("retired") != null -> json("current" to task["cluster_id"], "retired" to task["retired"])
        else -> connectionFile(task)
    }
    val read = mutableListOf<Json>()
    val connection =
        Connection(main.toString(), task["account"], platformTrust = task.get<Any?>("ca_pem") == null) { name ->
            connectionFile(vaults.getValue(name).also(read::add)).toString()
        }
    val file = FileStore(File(task.get<String>("state_dir"), "state.json"))
    return Vault(connection, if (task.get<Boolean?>("saves_fail") == true) FullDisk(file) else file) { request ->
        val of = if (request.forPreviousVault) previous!! else read.firstOrNull() ?: task
        of.get<String?>("fresh_token")?.takeIf { request.renew } ?: of["token"]
    }
}

private fun connectionFile(vault: Json): Json {
    val names = setOf("cluster_id", "endpoints", "ca_pem", "opaque_public_key", "nfd_guess", "signing_keys")
    return Json(vault.fields.filterKeys(names::contains))
}

private class FullDisk(file: FileStore) : StateStore by file {
    override fun save(state: ByteArray) = throw IOException("the disk is full")
}

private fun outcomeOf(error: VaultException) = when (error) {
    is VaultException.WrongPassword -> "wrong-password"
    is VaultException.AlreadyRegistered -> "already-registered"
    is VaultException.Tampered -> "tampered"
    is VaultException.RollbackDetected -> "rollback"
    is VaultException.Refused -> "unsupported"
    is VaultException.Unavailable -> "unavailable"
    is VaultException.Denied -> "token"
    is VaultException.SignInRequired -> "sign-in-required"
    is VaultException.NotRegistered -> "not-registered"
    is VaultException.Exhausted -> "exhausted"
    is VaultException.Locked -> "locked"
    is VaultException.Superseded -> "superseded"
    is VaultException.Conflict -> "conflict"
    is VaultException.Storage -> "not-saved"
    else -> "error"
}
