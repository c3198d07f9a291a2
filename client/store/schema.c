/* The tables of the device database. See docs/reference/disk-format.md. */
#include "client/store/schema.h"

/* The engine's state (store.h) and the encrypted values (db.h). */
static const char engine_tables[] =
	"CREATE TABLE counters (copy INTEGER PRIMARY KEY, data BLOB);"
	"CREATE TABLE outbox (seq INTEGER PRIMARY KEY, entry BLOB, envelope BLOB);"
	"CREATE TABLE key_store (tbl INTEGER, id INTEGER, sub INTEGER, data BLOB,"
	" UNIQUE (tbl, id, sub));"
	"CREATE TABLE value (kind INTEGER, id INTEGER, data BLOB, UNIQUE (kind, id));";

/* The timeline. client/timeline/rows.h explains the columns. */
static const char timeline_tables[] =
	"CREATE TABLE messages(id INTEGER PRIMARY KEY, conversation INT, author INT, mid BLOB,"
	" key INT, kind INT, lane INT, flags INT, body BLOB," /* early, for the speed of searches */
	" position INT, lamport INT, time_ms INT, device INT, seq INT, inbox INT, shard INT,"
	" log_offset INT, task INT, timer_s INT, expires_ms INT, deleted_by INT, attachment INT,"
	" target INT, effect INT, settled INT, updated INT, problem BLOB);"
	"CREATE INDEX messages_key ON messages(key);"
	"CREATE INDEX messages_order ON messages(lane, position, author);"
	"CREATE INDEX messages_conversation ON messages(conversation, lane, position, author);"
	"CREATE INDEX messages_target ON messages(conversation, target, effect, author, position)"
	" WHERE target <> 0;"
	"CREATE INDEX messages_task ON messages(task) WHERE task <> 0;"
	"CREATE INDEX messages_expiry ON messages(expires_ms) WHERE expires_ms <> 0;"
	"CREATE INDEX messages_attachment ON messages(attachment) WHERE attachment <> 0;"
	"CREATE INDEX messages_settled ON messages(settled) WHERE settled <> 0;"
	"CREATE INDEX messages_updated ON messages(updated) WHERE updated <> 0;"
	"CREATE TABLE conversations(id INTEGER PRIMARY KEY, n_received INT, n_sent INT,"
	" n_pending INT, n_unread INT, requested INT, accepted INT, answered INT, read INT,"
	" shared INT, sent_position INT, inviter INT, timer_row INT, expired INT);"
	"CREATE INDEX conversations_unshared ON conversations(id) WHERE read > shared;"
	"CREATE INDEX conversations_expired ON conversations(expired) WHERE expired <> 0;"
	"CREATE TABLE group_admins(conversation INT, account INT, granted INT, revoked INT,"
	" PRIMARY KEY(conversation, account, granted)) WITHOUT ROWID;"
	"CREATE INDEX group_admins_current ON group_admins(conversation) WHERE revoked = 0;"
	"CREATE TABLE group_receipts(message INT, account INT, read INT,"
	" PRIMARY KEY(message, account)) WITHOUT ROWID;"
	"CREATE TABLE due_receipts(id INTEGER PRIMARY KEY, account INT, type INT, mid BLOB);"
	"CREATE TABLE timeline_counters(id INTEGER PRIMARY KEY, value INT);"
	"CREATE TABLE consumers(name BLOB PRIMARY KEY, position INT) WITHOUT ROWID;";

const char *const db_schema[] = { engine_tables, timeline_tables, NULL };
