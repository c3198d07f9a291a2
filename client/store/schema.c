/* The tables of the device database. See docs/reference/disk-format.md. */
#include "client/store/schema.h"

/* The engine's state (store.h) and the encrypted values (db.h). */
static const char engine_tables[] =
	"CREATE TABLE counters (copy INTEGER PRIMARY KEY, data BLOB);"
	"CREATE TABLE outbox (id INTEGER PRIMARY KEY, entry BLOB, envelope BLOB);"
	"CREATE TABLE key_store (tbl INTEGER, id INTEGER, sub INTEGER, data BLOB,"
	" UNIQUE (tbl, id, sub));"
	"CREATE TABLE value (kind INTEGER, id INTEGER, data BLOB, UNIQUE (kind, id));";

/* The timeline. client/timeline/model/rows.h explains the columns. */
static const char timeline_tables[] =
	"CREATE TABLE messages(id INTEGER PRIMARY KEY, conversation INT, author INT, mid BLOB,"
	" key INT, kind INT, lane INT, flags INT, body BLOB," /* early, for the speed of searches */
	" position INT, lamport INT, time_ms INT, device INT, seq INT, inbox INT, shard INT,"
	" log_offset INT, task INT, timer_s INT, expires_ms INT, deleted_by INT, attachment INT,"
	" target INT, effect INT, settled INT, updated INT, problem BLOB, pool INT,"
	" announced INT, identity INT);"
	"CREATE INDEX messages_key ON messages(key);"
	"CREATE INDEX messages_order ON messages(lane, position, author);"
	"CREATE INDEX messages_conversation ON messages(conversation, lane, position, author);"
	"CREATE INDEX messages_target ON messages(conversation, target, effect, author, position)"
	" WHERE target <> 0;"
	"CREATE INDEX messages_unread ON messages(conversation, position) WHERE flags & 32768;"
	"CREATE INDEX messages_mentions ON messages(conversation) WHERE flags & 2129920 = 2129920;"
	"CREATE INDEX messages_calls ON messages(lane, position, author) WHERE kind = 11;"
	"CREATE INDEX messages_pins ON messages(conversation, position, author) WHERE effect = 5;"
	"CREATE INDEX messages_task ON messages(task, conversation) WHERE task <> 0;"
	"CREATE INDEX messages_expiry ON messages(expires_ms) WHERE expires_ms <> 0;"
	"CREATE INDEX messages_attachment ON messages(attachment) WHERE attachment <> 0;"
	"CREATE INDEX messages_settled ON messages(settled) WHERE settled <> 0;"
	"CREATE INDEX messages_updated ON messages(updated) WHERE updated <> 0;"
	"CREATE INDEX messages_announced ON messages(announced) WHERE announced <> 0;"
	"CREATE INDEX messages_pool ON messages(pool, author) WHERE pool <> 0;"
	"CREATE TABLE pool_usage(pool INT, author INT, bytes INT, PRIMARY KEY(pool, author))"
	" WITHOUT ROWID;"
	"CREATE INDEX pool_usage_bytes ON pool_usage(pool, bytes);"
	"CREATE TABLE conversations(id INTEGER PRIMARY KEY, n_received INT, n_sent INT,"
	" n_pending INT, n_unread INT, requested INT, accepted INT, answered INT, read INT,"
	" shared INT, sent_position INT, inviter INT, timer_row INT, waiting BLOB, expired INT,"
	" adopted INT, accepted_inbox INT);"
	"CREATE INDEX conversations_unshared ON conversations(id) WHERE read > shared;"
	"CREATE INDEX conversations_expired ON conversations(expired) WHERE expired <> 0;"
	"CREATE TABLE group_admins(conversation INT, account INT, granted INT, revoked INT,"
	" PRIMARY KEY(conversation, account, granted)) WITHOUT ROWID;"
	"CREATE INDEX group_admins_revoked ON group_admins(conversation, revoked);"
	"CREATE TABLE group_receipts(message INT, account INT, read INT,"
	" PRIMARY KEY(message, account)) WITHOUT ROWID;"
	"CREATE TABLE unconfirmed_devices(message INT, account INT, key BLOB,"
	" PRIMARY KEY(message, account, key)) WITHOUT ROWID;"
	"CREATE TABLE early_receipts(id INTEGER PRIMARY KEY, mid BLOB, account INT, device INT,"
	" read INT, hour INT);"
	"CREATE INDEX early_receipts_mid ON early_receipts(mid);"
	"CREATE TABLE due_receipts(id INTEGER PRIMARY KEY, account INT, read INT, mid BLOB);"
	"CREATE TABLE withheld_receipts(id INTEGER PRIMARY KEY, account INT, read INT, mid BLOB);"
	"CREATE TABLE due_read_times(id INTEGER PRIMARY KEY, author INT, mid BLOB, time_ms INT,"
	" played INT);"
	"CREATE TABLE read_times(key INTEGER PRIMARY KEY, time_ms INT, played INT);"
	"CREATE TABLE send_hours(hour INTEGER PRIMARY KEY, server_hour INT, settled INT);"
	"CREATE TABLE resend_requests(message INTEGER PRIMARY KEY, conversation INT, account INT,"
	" ttl INT, due_ms INT, renewed INT, tries INT);"
	"CREATE INDEX resend_requests_due ON resend_requests(due_ms, account);"
	"CREATE TABLE resend_missed(account INT, device INT, held INT, due_ms INT, tries INT,"
	" since_ms INT, PRIMARY KEY(account, device)) WITHOUT ROWID;"
	"CREATE TABLE resend_buckets(account INTEGER PRIMARY KEY, full_ms INT);"
	"CREATE TABLE resend_answers(account INT, message INT, payer INT, contact INT, bytes INT,"
	" time_ms INT, horizon INT, due INT, entry INT, lost_in INT, restored INT, sent_in INT,"
	" PRIMARY KEY(account, message))"
	" WITHOUT ROWID;"
	"CREATE INDEX resend_answers_due ON resend_answers(account) WHERE due;"
	"CREATE INDEX resend_answers_queued ON resend_answers(entry) WHERE entry <> 0;"
	"CREATE INDEX resend_answers_lost ON resend_answers(lost_in, account) WHERE lost_in <> 0;"
	"CREATE INDEX resend_answers_sent ON resend_answers(sent_in) WHERE sent_in <> 0;"
	"CREATE INDEX resend_answers_age ON resend_answers(time_ms);"
	"CREATE INDEX resend_answers_payer ON resend_answers(payer);"
	"CREATE TABLE resend_floors(conversation INT, account INT, change INT,"
	" PRIMARY KEY(conversation, account)) WITHOUT ROWID;"
	"CREATE INDEX resend_floors_age ON resend_floors(conversation, change);"
	"CREATE TABLE lost_admissions(conversation INTEGER PRIMARY KEY, original INT, replay INT,"
	" id_end INT);"
	"CREATE TABLE timeline_counters(id INTEGER PRIMARY KEY, value INT);"
	"CREATE TABLE consumers(name BLOB PRIMARY KEY, position INT) WITHOUT ROWID;";

/* The search index. client/timeline/model/search_index.c explains the columns. */
static const char search_tables[] =
	"CREATE TABLE search_segments(id INTEGER PRIMARY KEY, first_position INT, first_author INT,"
	" first_id INT, last_position INT, last_author INT, last_id INT, is_full INT);"
	"CREATE INDEX search_first ON search_segments(first_position, first_author, first_id);"
	"CREATE INDEX search_last ON search_segments(last_position, last_author, last_id);"
	"CREATE TABLE search_parts(id INTEGER PRIMARY KEY, data BLOB);";

/* Attachments. client/attachments/ explains the columns. */
static const char attachment_tables[] =
	"CREATE TABLE files(id INTEGER PRIMARY KEY, fingerprint BLOB UNIQUE, size INT, stored INT,"
	" upload INT, unused INT);"
	"CREATE INDEX files_upload ON files(upload) WHERE upload <> 0;"
	"CREATE INDEX files_unused ON files(id) WHERE unused <> 0;"
	"CREATE TABLE attachments(id INTEGER PRIMARY KEY, message INT, conversation INT,"
	" author INT, file INT, object BLOB, step INT, wanted INT, answers INT, due_ms INT);"
	"CREATE INDEX attachments_file ON attachments(file);"
	"CREATE INDEX attachments_author ON attachments(author, file);"
	"CREATE INDEX attachments_queue ON attachments(author, conversation, wanted)"
	" WHERE step = 1;"
	"CREATE INDEX attachments_recovery ON attachments(due_ms) WHERE step IN (2, 3);"
	"CREATE TABLE attachment_resends(id INTEGER PRIMARY KEY, account INT, author INT, mid BLOB,"
	" fingerprint BLOB, expires_ms INT, due_ms INT,"
	" UNIQUE(account, author, mid, fingerprint));"
	"CREATE TABLE abandoned_objects(object BLOB PRIMARY KEY) WITHOUT ROWID;"
	"CREATE TABLE attachment_budgets(day INT, budget INT, account INT, bytes INT,"
	" PRIMARY KEY(day, budget, account)) WITHOUT ROWID;";

/* The objects of the account's backup. See client/backup/objects.h. */
static const char backup_tables[] =
	"CREATE TABLE backup_objects(id BLOB PRIMARY KEY, digest BLOB, size INT, complete INT,"
	" name BLOB, listed INT, used INT, rooted INT, damaged INT,"
	" fingerprint BLOB) WITHOUT ROWID;"
	"CREATE INDEX backup_objects_digest ON backup_objects(digest);"
	"CREATE INDEX backup_objects_name ON backup_objects(name) WHERE name NOT NULL;";

const char *const db_schema[] = { engine_tables,     timeline_tables, search_tables,
				  attachment_tables, backup_tables,   NULL };
