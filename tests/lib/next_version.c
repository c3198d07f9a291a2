/* Wraps services_fsm to add a feature level. See next_version.h. */
#include "base/bytes.h"
#include "services/dispatch/dispatch.h"
#include "services/service.h"
#include "tests/lib/next_version.h"

static const char counter_key[] = "next-version";

uint64_t next_version_count(struct fsm *m)
{
	uint32_t len;
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_META, counter_key, sizeof counter_key,
				     &len);

	return row ? get_u64(row) : 0;
}

static uint32_t command_level(const void *arg, const uint8_t *cmd, size_t len)
{
	return cmd[0] == NEXT_VERSION_COMMAND ? FEATURE_NEXT :
						services_fsm.command_level(arg, cmd, len);
}

static bool validate(const void *arg, const uint8_t *cmd, size_t len, struct command_cost *cost)
{
	return cmd[0] == NEXT_VERSION_COMMAND || services_fsm.validate(arg, cmd, len, cost);
}

static int apply(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
		 struct fsm_result *r, struct err *e)
{
	uint8_t inverted[16];

	if (m->level >= FEATURE_NEXT) {
		uint64_t count = next_version_count(m) + 1;

		put_u64(row_put(m->store, SYSTEM_TABLE_META, counter_key, sizeof counter_key, 8),
			count);
		for (unsigned i = 0; i < sizeof inverted; i++)
			inverted[i] = (uint8_t)~nonce[i];
		nonce = inverted;
	}
	return cmd[0] == NEXT_VERSION_COMMAND ? 0 : services_fsm.apply(m, cmd, len, nonce, r, e);
}

static int query(struct fsm *m, const uint8_t *request, size_t len, struct fsm_result *r,
		 struct buf *out, struct err *e)
{
	return request[0] == NEXT_VERSION_COMMAND ? 0 :
						    services_fsm.query(m, request, len, r, out, e);
}

const struct fsm_ops *next_version_fsm(void)
{
	static struct fsm_ops ops;

	ops = services_fsm;
	ops.extra_levels = 1;
	ops.command_level = command_level;
	ops.validate = validate;
	ops.apply = apply;
	ops.query = query;
	return &ops;
}
