"""Usage: sqlcipher_query.py FILE SQL [ARGUMENT...], with the key's bytes as the standard input.

Prints the first column of each row. Without a key, the database is plain SQLite.
"""

import sys

import sqlcipher3


def connect(file, key):
    database = sqlcipher3.connect(str(file), isolation_level=None)
    if key:
        database.execute(f"PRAGMA key = \"x'{key.hex()}'\"")
    return database


if __name__ == "__main__":
    file, sql, *arguments = sys.argv[1:]
    for row in connect(file, sys.stdin.buffer.read()).execute(sql, arguments):
        sys.stdout.write(f"{row[0]}\n")
