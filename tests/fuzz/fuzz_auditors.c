/* Fuzzes the auditor service. The input is a sequence of commands with varint lengths, of which an
 * empty one restarts the shard. The whole input is also decoded as a credential table.
 *
 * The stored table must always decode, and its names must be valid and unique. */
#define FSM_FIXTURE_NO_CMOCKA
#include "services/audit/auditors.h"
#include "tests/lib/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { STEPS_MAX = 200 };

static void check_table(void)
{
	const struct query q = { .type = QUERY_AUDITOR, .account = 1 };
	struct auditor_table table;
	struct buf out = BUF_INIT;
	struct result r;
	struct err e;

	AZ(services_query_local(&fx->m, &q, &r, &out, &e));
	AZ(auditor_table_get(&table, r.records, r.records_len));
	for (unsigned i = 0; i < table.count; i++) {
		const char *name = table.credentials[i].name;

		AN(auditor_name_valid(name, strlen(name)));
		for (unsigned k = 0; k < i; k++)
			AN(strcmp(name, table.credentials[k].name));
	}
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct auditor_table table;

	if (auditor_table_get(&table, data, size))
		AZ(table.count);
	fsm_fixture_new(0);
	for (unsigned i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		size_t len;
		const uint8_t *bytes = cursor_lv(&in, 2 * OPERATOR_RECORD_MAX, &len);

		if (in.bad)
			break;
		if (len)
			apply_one((struct cmd){ .type = CMD_AUDITOR,
						.account = 1,
						.bytes = bytes,
						.bytes_len = (uint32_t)len });
		else
			restart(true);
		check_table();
	}
	fsm_fixture_free(fx);
	return 0;
}
