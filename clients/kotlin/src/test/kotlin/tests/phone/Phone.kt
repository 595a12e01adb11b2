// A messenger that uses PhoneBackup.kt. The current folder is its phone, and the folder $CLOUD is its storage.

package tests.phone

import kotlinx.coroutines.runBlocking
import quorumvault.BackupKey
import quorumvault.Connection
import quorumvault.FileStore
import quorumvault.Vault
import java.io.File
import java.io.IOException
import java.util.UUID

/** Kills the program before the change number $KILL_AT, and cuts the uploads whose names begin with $CUT. */
private class FolderCloud(private val folder: File) : Cloud {
    private var changes = 0

    override suspend fun names() = folder.list()!!.toSet()

    override suspend fun upload(file: File, name: String) = change {
        val cut = System.getenv("CUT")?.let(name::startsWith) == true
        File(folder, name).writeBytes(file.readBytes().let { if (cut) it.copyOf(it.size - 1) else it })
    }

    override suspend fun download(name: String, file: File) = file.writeBytes(File(folder, name).readBytes())

    override suspend fun delete(name: String) = change { File(folder, name).delete() }

    private fun change(block: () -> Unit) {
        if ("${++changes}" == System.getenv("KILL_AT")) Runtime.getRuntime().halt(9)
        block()
    }
}

/** The JVM has no SQLCipher, so the program in $SQL runs each statement. */
private class Messenger : App {
    override val installation = File("installation").apply { createNewFile() }.run {
        readText().ifEmpty { UUID.randomUUID().toString().also(::writeText) }
    }
    override val database = File("chat.db")
    override var databaseKey: ByteArray
        get() = File("keystore").readBytes()
        set(value) = File("keystore").writeBytes(value)

    override fun execute(sql: String, argument: String) {
        query(database, databaseKey, sql, argument)
    }

    override fun attachmentsIn(copy: File, key: ByteArray) =
        query(copy, key, "SELECT object || ' ' || path FROM attachments")
            .associate { it.substringBefore(' ') to File(it.substringAfter(' ')) }

    override fun idIn(copy: File, key: ByteArray) = query(copy, key, "SELECT id FROM identity").single()

    private fun query(file: File, key: ByteArray, vararg statement: String): List<String> {
        val command = System.getenv("SQL").split('\n') + file.path + statement
        val process = ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start()
        process.outputStream.use { it.write(key) }
        val rows = process.inputStream.reader().readLines()
        return if (process.waitFor() == 0) rows else throw IOException("SQLCipher failed on $file")
    }
}

/** Runs the steps that the arguments name, and prints the missing attachments. */
internal fun main(steps: Array<String>) = runBlocking {
    val vault = Vault(Connection.fromFile(File(System.getenv("CONNECTION"))), FileStore(File("state.json"))) {
        System.getenv("TOKEN")
    }
    val (app, savedKey, password) = Triple(Messenger(), File("backup-key"), "correct horse")
    val cloud = FolderCloud(File(System.getenv("CLOUD")))
    fun backup() = PhoneBackup(BackupKey(savedKey.readBytes()), app, cloud, File("."))
    for (step in steps) {
        when (step) {
            "register" -> savedKey.writeBytes(vault.register(password).backupKey.toByteArray())
            "recover" -> savedKey.writeBytes(vault.recover(password).backupKey.toByteArray())
            "back-up" -> backup().backUp().forEach(::println)
            "database" -> backup().restoreDatabase()
            else -> backup().restoreAttachments(app.attachmentsIn(app.database, app.databaseKey)).forEach(::println)
        }
    }
}
