"""Checks that the rows and the files belong together, and that PostgreSQL's amcheck finds no damage.

With --inventory, it only prints what it found as JSON, for a client that compares that with its own writes.
"""

import hashlib
import json
import sys

import psycopg2

import storage

# Both cover the system catalogs too. bt_index_check raises an error, and verify_heapam returns a row for each fault.
CHECK_INDEXES = """SELECT bt_index_check(pg_class.oid, heapallindexed => true)
                   FROM pg_class JOIN pg_am ON pg_am.oid = relam WHERE relkind = 'i' AND amname = 'btree'"""
CHECK_TABLES = "SELECT relname || ': ' || msg FROM pg_class, verify_heapam(oid) WHERE relkind IN ('r', 't')"
# The class of SQLSTATE codes for corrupted data, corrupted indexes and other internal errors.
INTERNAL_ERROR = "XX"


def take_inventory():
    damage = []
    # A file is older than its row, so this order gives a consistent result even during uploads.
    rows = query_or_record(damage, "SELECT name, sha256, words FROM documents")
    files = {path.name: describe(path.read_bytes()) for path in storage.UPLOADS.glob("[0-9a-f]*")}

    query_or_record(damage, CHECK_INDEXES)
    damage += [message for (message,) in query_or_record(damage, CHECK_TABLES)]
    rows = [{"name": name, "sha256": sha256, "words": words} for name, sha256, words in rows]
    return {"rows": rows, "files": files, "damage": damage}


def query_or_record(damage, statement):
    """Adds an error about corruption to `damage`. Any other error, such as an outage, ends the check."""
    try:
        return storage.query(statement)
    except psycopg2.Error as error:
        if not (error.pgcode or "").startswith(INTERNAL_ERROR):
            raise
        damage.append(error.diag.message_primary)
        return []


def describe(content):
    return {"sha256": hashlib.sha256(content).hexdigest(), "words": len(content.split())}


def faults_in(inventory):
    for row in inventory["rows"]:
        file = inventory["files"].get(row["sha256"])
        if file is None:
            yield f"{row['name']}: the file is missing"
        elif file["sha256"] != row["sha256"]:
            yield f"{row['name']}: the file has changed"
        elif row["words"] not in (None, file["words"]):
            yield f"{row['name']}: the word count is wrong"
    for message in inventory["damage"]:
        yield f"the database is damaged: {message}"


def main():
    try:
        inventory = take_inventory()
    except psycopg2.Error as error:
        sys.exit(f"query the database: {error}")

    if sys.argv[1:] == ["--inventory"]:
        print(json.dumps(inventory))
        return

    faults = list(faults_in(inventory))
    unused = inventory["files"].keys() - {row["sha256"] for row in inventory["rows"]}
    print(*faults, f"documents: {len(inventory['rows'])}, unused files: {len(unused)}, faults: {len(faults)}", sep="\n")
    sys.exit(1 if faults else 0)


if __name__ == "__main__":
    main()
