/* Stores auditor credentials and appends the records of operators' actions.
 *
 * All credentials are in one row, because gateways always read all of them. */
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

static bool credential_valid(const struct auditor_credential *c)
{
	return auditor_name_valid(c->name, strlen(c->name)) && c->expires_ms > c->granted_ms &&
	       c->expires_ms - c->granted_ms <= AUDITOR_LIFETIME_MAX_S * 1000ull;
}

int auditor_table_get(struct auditor_table *table, struct bytes list)
{
	for (table->count = 0; list.len; table->count++) {
		struct auditor_credential *c = table->credentials + table->count;

		if (table->count == AUDITORS_MAX || !auditor_credential_next(&list, c) ||
		    !credential_valid(c)) {
			table->count = 0;
			return ERR_FORMAT;
		}
	}
	return 0;
}

/* ---- State machine ----------------------------------------------------------------------- */

static int load_table(struct fsm *m, struct auditor_table *table, struct err *e)
{
	uint32_t len = 0;
	const void *row = row_get(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN, &len);

	if (m->shard != 0)
		return ST_BAD_REQUEST;
	if (auditor_table_get(table, bytes_of(row, row ? len : 0)))
		return err_set(e, ERR_CORRUPT,
			       "shard %u: the row of auditor credentials is corrupt", m->shard);
	return 0;
}

static void save_table(struct fsm *m, const struct auditor_table *table)
{
	struct buf row = BUF_INIT;

	for (unsigned i = 0; i < table->count; i++)
		auditor_credential_put(&row, &table->credentials[i]);
	if (row.len)
		row_set(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN, row.data, row.len);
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

OP_HANDLER(auditor_grant)
{
	struct auditor_table table;
	int status = credential_valid(&req->credential) ? load_table(m, &table, ctx->err) :
							  ST_BAD_REQUEST;

	if (!status)
		status = grant_credential(&table, &req->credential);
	if (!status)
		save_table(m, &table);
	return status;
}

OP_HANDLER(auditor_revoke)
{
	struct auditor_table table;
	int status = load_table(m, &table, ctx->err);

	if (!status)
		status = revoke_credential(&table, req->name);
	if (!status)
		save_table(m, &table);
	return status;
}

OP_HANDLER(auditor_record_action)
{
	struct record *record;

	if (m->shard != 0)
		return ST_BAD_REQUEST;
	record = fsm_add_record(m, RECORD_OPERATOR, ctx->nonce);
	record->payload = req->payload.data;
	record->payload_len = (uint32_t)req->payload.len;
	res->offset = record->offset;
	return ST_OK;
}

OP_HANDLER(auditor_list)
{
	uint32_t len = 0;
	const void *row = row_get(m->store, T_AUDITOR, ROW_KEY, ROW_KEY_LEN, &len);

	res->credentials = bytes_of(row, row ? len : 0);
	return m->shard == 0 ? ST_OK : ST_BAD_REQUEST;
}

#define TABLE "services/audit/auditors.tbl"
#include "services/operation_define.inc"

const struct service_ops auditor_service = { .operations = operations };
