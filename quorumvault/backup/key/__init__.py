"""Manages the backup key on this device: how it is protected, changed and stored.

Each operation is a sequence of steps, and each step is durable before the next (ADR 14).

- Enable: store the key in slot `next`, record the operation, protect the key, and make it
  `current`. After a kill, the next call finishes the interrupted registration, or shows the same 64
  digits again. If the registration fails, the call discards the unused key.
- Change the password: record the operation, register, and record the result. After a kill, the next
  call finishes the same registration.
- Switch to digits: record the operation, have the user type the digits back, and delete the vault's
  record. After a kill, the next call deletes nothing, because another device may be using the
  password by then.
- New key: store the new key in `next`, record the operation, and seal the old key under the new
  key. Make a complete backup, protect the key, and make it `current`. Tell other devices of the
  change by writing the note `moved` to the storage. If the old key leaked, erase its backups. After
  a kill, the next call continues with the same new key. The old key stays valid until `current`
  changes.
- Disable: record the operation, delete the backups if asked, delete the vault's record if asked
  for that too, and empty the slots. After a kill, the next call backs up as before.
"""
