-- Replicated entries that the state machine does not interpret, such as users (`auth/user/NAME`), API keys and
-- ACLs. `value` is JSON. `crc` as in the other tables.
CREATE TABLE catalog (
    key   TEXT    PRIMARY KEY,
    value TEXT    NOT NULL,
    crc   INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
