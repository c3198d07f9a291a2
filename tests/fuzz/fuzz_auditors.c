/* Fuzzes the auditor service. The input is a sequence of commands with varint lengths, of which an
 * empty one restarts the shard. The whole input is also decoded as a credential table.
 *
 * The stored table must always decode, and its names must be valid and unique. */
#define FSM_FIXTURE_NO_CMOCKA
#include "services/audit/auditors.h"
#include "tests/lib/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { STEPS_MAX = 200 };

/* Runs the command that the first byte selects. A name and the fields of a grant follow it. */
static void run_command(struct cursor in)
{
	struct auditor_revoke_request revoke = { 0 };
	struct auditor_credential c = { 0 };
	uint8_t kind = cursor_u8(&in);
	struct bytes text;
	const uint8_t *hash;

	text.data = cursor_lv(&in, SIZE_MAX, &text.len);
	for (size_t i = 0; i < text.len && i < AUDITOR_NAME_MAX; i++)
		revoke.name[i] = c.name[i] = (char)text.data[i];
	hash = cursor_bytes(&in, SHA256_LEN);
	c.secret_hash[0] = hash ? hash[0] : 0;
	c.granted_ms = cursor_varint(&in);
	c.expires_ms = cursor_varint(&in);
	c.epoch = (uint32_t)cursor_varint(&in);
	run_operation(kind == 1 ? OP_CMD(auditor_grant, c) :
		      kind == 2 ? encode_call(auditor_revoke(&revoke, NULL)) :
				  OP_CMD(auditor_record_action, text));
}

static void check_table(void)
{
	struct auditor_table table;

	AZ(auditor_table_get(&table, RUN(auditor_list).credentials));
	for (unsigned i = 0; i < table.count; i++) {
		const char *name = table.credentials[i].name;

		AN(auditor_name_valid(name, strlen(name)));
		for (unsigned k = 0; k < i; k++)
			AN(strcmp(name, table.credentials[k].name));
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct auditor_table table;

	if (auditor_table_get(&table, bytes_of(data, size)))
		AZ(table.count);
	fsm_fixture_new(0);
	for (unsigned i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		size_t len;
		const uint8_t *bytes = cursor_lv(&in, 2 * OPERATOR_RECORD_MAX, &len);

		if (in.bad)
			break;
		if (len)
			run_command(cursor_of(bytes, len));
		else
			restart(true);
		check_table();
	}
	fsm_fixture_free(fx);
	return 0;
}
