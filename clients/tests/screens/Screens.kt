// Performs one cell of the manual's table for each line of input. test_screens.py fills in the cells.

import java.io.File
import java.util.Base64
import quorumvault.*

lateinit var result: Recovered

fun shown(value: Any): String = when (value) {
    is BackupKey -> shown(value.toByteArray())
    is ByteArray -> Base64.getEncoder().encodeToString(value)
    is RegistrationId -> value.text
    is String, is Boolean -> value.toString()
    else -> ""
}

suspend fun perform(fields: List<String>): Any {
    val (row, file, state, token) = fields
    val (password, old, key64, idText, text) = fields.drop(4)
    val vault = Vault(Connection.fromFile(File(file)), FileStore(File(state))) { token }
    val key = BackupKey(Base64.getDecoder().decode(key64))
    val id = RegistrationId(idText)
    val keyIds = listOf(fields[9])
    val check = Base64.getDecoder().decode(fields[10])
    return when (row) {
        // CELLS
        else -> error(row)
    }
}

suspend fun main() {
    for (line in generateSequence(::readLine)) {
        try {
            val value = perform(line.split("\t"))
            if (value is Recovered) result = value
            if (value is Registered) result = Recovered(value.backupKey, value.registrationId)
            println("ok\t${shown(value).replace("\n", " ")}")
        } catch (error: Exception) {
            println("${error.javaClass.simpleName.removeSuffix("Exception")}\t${error.message}")
        }
    }
}
