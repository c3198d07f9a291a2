/* Stores auditor credentials and appends the records of operators' actions.
 *
 * All credentials are in one row, because gateways always read all of them. A command is an
 * operation byte followed by:
 *
 *   GRANT   name lv, secret hash 32, time of the grant varint, expiry varint, epoch varint
 *   REVOKE  name lv
 *   RECORD  payload lv
 *
 * The row, which is also the response to a query, is a sequence of credentials as in GRANT. */
#include "services/audit/auditors.h"
#include "base/clock.h"
#include "services/service.h"

#include <string.h>

#define ROW_KEY "credentials"
#define ROW_KEY_LEN (sizeof ROW_KEY - 1)

bool auditor_name_valid(const void *name, size_t len)
{
	static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
				      "0123456789-_.@";
	const uint8_t *p = name;

	if (!len || len > AUDITOR_NAME_MAX)
		return false;
	for (size_t i = 0; i < len; i++)
		if (!memchr(allowed, p[i], sizeof allowed - 1))
			return false;
	return true;
}

bool auditor_credential_active(const struct auditor_credential *c, uint64_t now_ms, uint32_t epoch)
{
	return now_ms < c->expires_ms && c->epoch == epoch;
}

/* ---- Encoding ---------------------------------------------------------------------------- */

static void put_credential(struct buf *out, const struct auditor_credential *c)
{
	buf_lv(out, c->name, strlen(c->name));
	buf_put(out, c->secret_hash, SHA256_LEN);
	buf_varint(out, c->granted_ms);
	buf_varint(out, c->expires_ms);
	buf_varint(out, c->epoch);
}

static void get_name(struct auditor_credential *c, struct cursor *in)
{
	size_t len = 0;
	const uint8_t *name = cursor_lv(in, AUDITOR_NAME_MAX, &len);

	memset(c, 0, sizeof *c);
	if (name && auditor_name_valid(name, len))
		memcpy(c->name, name, len);
	else
		in->bad = true;
}

static void get_credential(struct auditor_credential *c, struct cursor *in)
{
	const uint8_t *hash;

	get_name(c, in);
	hash = cursor_bytes(in, SHA256_LEN);
	if (!in->bad)
		memcpy(c->secret_hash, hash, SHA256_LEN);
	c->granted_ms = cursor_varint_max(in, CLOCK_UNIX_MAX_MS);
	c->expires_ms = cursor_varint_max(in, c->granted_ms + AUDITOR_LIFETIME_MAX_S * 1000ull);
	c->epoch = (uint32_t)cursor_varint_max(in, UINT32_MAX);
	in->bad |= c->expires_ms <= c->granted_ms;
}

int auditor_table_get(struct auditor_table *table, const void *p, size_t n)
{
	struct cursor in = cursor_of(p, n);

	table->count = 0;
	while (!in.bad && cursor_left(&in) && table->count < AUDITORS_MAX)
		get_credential(&table->credentials[table->count++], &in);
	if (cursor_done(&in))
		return 0;
	table->count = 0;
	return ERR_FORMAT;
}

void auditor_cmd_encode(struct buf *out, const struct auditor_cmd *cmd)
{
	buf_u8(out, (uint8_t)cmd->op);
	switch (cmd->op) {
	case AUDITOR_GRANT:
		put_credential(out, &cmd->credential);
		break;
	case AUDITOR_REVOKE:
		buf_lv(out, cmd->credential.name, strlen(cmd->credential.name));
		break;
	case AUDITOR_RECORD:
		buf_lv(out, cmd->payload.p, cursor_left(&cmd->payload));
		break;
	}
}

static bool decode_command(struct auditor_cmd *cmd, const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len);
	const uint8_t *payload;
	size_t len = 0;

	*cmd = (struct auditor_cmd){ .op = (enum auditor_op)cursor_u8(&in) };
	switch (cmd->op) {
	case AUDITOR_GRANT:
		get_credential(&cmd->credential, &in);
		break;
	case AUDITOR_REVOKE:
		get_name(&cmd->credential, &in);
		break;
	case AUDITOR_RECORD:
		payload = cursor_lv(&in, OPERATOR_RECORD_MAX, &len);
		cmd->payload = cursor_of(payload, len);
		in.bad |= !len;
		break;
	default:
		return false;
	}
	return cursor_done(&in);
}

/* ---- State machine ----------------------------------------------------------------------- */

static int load_table(struct fsm *m, struct auditor_table *table, struct err *e)
{
	uint32_t len = 0;
	const void *row = row_get(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN, &len);

	if (auditor_table_get(table, row, row ? len : 0))
		return err_set(e, ERR_CORRUPT,
			       "shard %u: the row of auditor credentials is corrupt", m->shard);
	return 0;
}

static void save_table(struct fsm *m, const struct auditor_table *table)
{
	struct buf row = BUF_INIT;

	for (unsigned i = 0; i < table->count; i++)
		put_credential(&row, &table->credentials[i]);
	if (row.len)
		memcpy(row_put(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN, (uint32_t)row.len),
		       row.data, row.len);
	else
		row_del(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN);
	buf_release(&row);
}

static int grant_credential(struct auditor_table *table, const struct auditor_credential *granted)
{
	unsigned kept = 0;

	for (unsigned i = 0; i < table->count; i++) {
		const struct auditor_credential *c = &table->credentials[i];

		if (!auditor_credential_active(c, granted->granted_ms, granted->epoch))
			continue;
		if (strcmp(c->name, granted->name))
			table->credentials[kept++] = *c;
		else if (memcmp(c->secret_hash, granted->secret_hash, SHA256_LEN))
			return ST_EXISTS; /* with the same hash, this is a retry */
	}
	if (kept == AUDITORS_MAX)
		return ST_TOO_LARGE;
	table->credentials[kept] = *granted;
	table->count = kept + 1;
	return ST_OK;
}

static int revoke_credential(struct auditor_table *table, const char *name)
{
	for (unsigned i = 0; i < table->count; i++) {
		struct auditor_credential *c = &table->credentials[i];

		if (strcmp(c->name, name))
			continue;
		memmove(c, c + 1, (--table->count - i) * sizeof *c);
		return ST_OK;
	}
	return ST_NOT_FOUND;
}

static int apply_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct auditor_table table;
	struct auditor_cmd cmd;
	int rv;

	if (m->shard != 0 || !decode_command(&cmd, c)) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	if (cmd.op == AUDITOR_RECORD) {
		struct record *record = fsm_add_record(m, RECORD_OPERATOR, nonce);

		record->payload = cmd.payload.p;
		record->payload_len = (uint32_t)cursor_left(&cmd.payload);
		r->offset = record->offset;
		return 0;
	}
	rv = load_table(m, &table, e);
	if (rv)
		return rv;
	r->status = cmd.op == AUDITOR_GRANT ? grant_credential(&table, &cmd.credential) :
					      revoke_credential(&table, cmd.credential.name);
	if (r->status == ST_OK)
		save_table(m, &table);
	return 0;
}

static int query_credentials(struct fsm *m, const struct query *q, struct result *r,
			     struct buf *out, struct err *e)
{
	uint32_t len = 0;
	const void *row;

	(void)q;
	(void)e;
	if (m->shard != 0) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	row = row_get(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN, &len);
	if (row) {
		buf_put(out, row, len);
		r->n_records = 1;
	}
	return 0;
}

const struct service_ops auditor_service = {
	.type = CMD_AUDITOR,
	.apply = apply_command,
	.query = query_credentials,
};
