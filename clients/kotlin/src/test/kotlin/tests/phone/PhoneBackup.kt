// The recipe of docs/apps/phone-backups.md. Copy this file into your app, and change its package.

package tests.phone

import quorumvault.BackupKey
import quorumvault.VaultException
import java.io.ByteArrayOutputStream
import java.io.File
import java.io.FileNotFoundException
import java.io.InputStream
import java.io.OutputStream

/** The storage's folder for one backup key. An upload appears whole or not at all, and replaces an older object. */
internal interface Cloud {
    suspend fun names(): Set<String>
    suspend fun upload(file: File, name: String)
    suspend fun download(name: String, file: File)
    suspend fun delete(name: String)
}

internal interface App {
    /** A random text that is made anew for each installation. */
    val installation: String
    val database: File

    /** SQLCipher's key, or no bytes for plain SQLite. The setter stores it durably, under a Keystore key. */
    var databaseKey: ByteArray

    /** Runs a statement on the open database. */
    fun execute(sql: String, argument: String)

    /** Opens a copy of the database with this key, and returns the file of each attachment by its object name. */
    fun attachmentsIn(copy: File, key: ByteArray): Map<String, File>

    /** Opens such a copy, and returns the random text that the app stored in the database when it created it. */
    fun idIn(copy: File, key: ByteArray): String
}

internal class PhoneBackup(val key: BackupKey, val app: App, val cloud: Cloud, folder: File) {
    private val scratch = File(folder, "backup-scratch")
    private val plain = File(scratch, "plain")
    private val sealed = File(scratch, "sealed")

    /** Returns the attachments that are neither on this phone nor in the storage. */
    suspend fun backUp(): List<File> = withScratch {
        val stored = cloud.names()
        val last = numbers(stored).firstOrNull() ?: 0
        app.execute("VACUUM INTO ?", plain.path)
        if (last == 0L) put("owner", owner().byteInputStream())
        check(read("owner").decodeToString() == owner()) { "The backup belongs to another installation or database." }

        val attachments = app.attachmentsIn(plain, app.databaseKey)
        val missing = attachments.filter { (name, file) -> name !in stored && !putIfPresent(name, file) }
        val (keyName, databaseName) = "key-${last + 1}" to "database-${last + 1}"
        put(keyName, app.databaseKey.inputStream())
        put(databaseName, plain.inputStream()) // The backup exists from here on.

        // Open it as a new phone would, before anything is deleted.
        fetch(databaseName)
        val needed = app.attachmentsIn(plain, read(keyName)).keys + setOf("owner", keyName, databaseName)
        for (name in stored - needed) cloud.delete(name)
        missing.values.toList()
    }

    /** Restores the newest intact database with its key. From then on, only this phone makes backups. */
    suspend fun restoreDatabase(): Unit = withScratch {
        check(!app.database.exists()) { "This phone already has a database." }
        val databaseKey = numbers(cloud.names()).firstNotNullOfOrNull { number ->
            unlessDamaged { read("key-$number").also { fetch("database-$number") } }
        }
        app.databaseKey = checkNotNull(databaseKey) { "The storage has no intact backup for this key." }
        put("owner", owner().byteInputStream())
        for (suffix in listOf("-wal", "-shm", "-journal")) File(app.database.path + suffix).delete()
        moveTo(app.database)
    }

    /** Returns the attachments that the storage lacks or has damaged. Call it again after an interruption. */
    suspend fun restoreAttachments(attachments: Map<String, File>): List<File> = withScratch {
        val stored = cloud.names()
        for ((name, file) in attachments) {
            if (name in stored && !file.exists()) unlessDamaged { fetch(name) }?.let { moveTo(file) }
        }
        attachments.values.filterNot { it.exists() }
    }

    // With the database in it, an empty one that is made after a loss or a failed restore cannot replace the backup.
    private fun owner() = "${app.installation} ${app.idIn(plain, app.databaseKey)}"

    private fun numbers(names: Set<String>) =
        names.mapNotNull { it.substringAfter("database-", "").toLongOrNull() }.sortedDescending()

    // The name is the associated data, so that the storage cannot exchange two objects.
    private suspend fun put(name: String, input: InputStream) {
        input.use { sealed.outputStream().use { key.encrypt(input, it, associatedData = name) } }
        cloud.upload(sealed, name)
    }

    private suspend fun putIfPresent(name: String, file: File): Boolean {
        val input = try {
            file.inputStream()
        } catch (_: FileNotFoundException) {
            return false
        }
        put(name, input)
        return true
    }

    private suspend fun get(name: String, output: OutputStream) {
        cloud.download(name, sealed)
        sealed.inputStream().use { key.decrypt(it, output, associatedData = name) }
    }

    private suspend fun read(name: String) = ByteArrayOutputStream().also { get(name, it) }.toByteArray()

    private suspend fun fetch(name: String) = plain.outputStream().use {
        get(name, it)
        it.fd.sync()
    }

    private fun moveTo(file: File) {
        file.parentFile?.mkdirs()
        check(plain.renameTo(file)) { "$scratch and $file must be on the same file system." }
    }

    private inline fun <T> unlessDamaged(block: () -> T): T? = try {
        block()
    } catch (_: VaultException.DamagedFile) {
        null
    }

    private inline fun <T> withScratch(block: () -> T): T = try {
        scratch.deleteRecursively() // A killed run may have left files.
        scratch.mkdirs()
        block()
    } finally {
        scratch.deleteRecursively()
    }
}
