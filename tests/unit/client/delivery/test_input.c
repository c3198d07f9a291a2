/* The client library rejects out-of-range values from its store and from the server. */
#include "base/codec/base64.h"
#include "base/proto/wire.h"
#include "client/delivery/engine.h"
#include "client/sessions/directory.h"

#include <setjmp.h>
#include <stdarg.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static const struct stored_case {
	int want;
	struct client_meta meta;
	struct client_entry entry;
} cases[] = {
	{ 0, { .cursor = WIRE_U_MAX, .lamport = WIRE_U_MAX }, { .id = 1, .seq = WIRE_U_MAX - 2 } },
	{ ERR_CORRUPT, { .cursor = WIRE_U_MAX + 1 }, { .id = 1, .seq = 1 } },
	{ ERR_CORRUPT, { .counter = SEND_COUNTER_MAX }, { .id = 1 } },
	{ ERR_CORRUPT, { .lamport = WIRE_U_MAX + 1 }, { .id = 1, .seq = 1 } },
	{ ERR_CORRUPT, { 0 }, { .id = 1, .seq = WIRE_U_MAX + 1 } },
	{ ERR_CORRUPT, { 0 }, { .id = 1, .seq = 1, .after = WIRE_U_MAX + 1 } },
	{ ERR_CORRUPT, { 0 }, { .id = 1, .seq = 1, .seen = WIRE_U_MAX + 1 } },
	{ ERR_CORRUPT, { 0 }, { .id = 1, .seq = 1, .cls = 8 } },
	{ ERR_CORRUPT, { 0 }, { .id = 1, .seq = 1, .envelope.body.data = (const uint8_t *)"" } },
}, *current;

static int load_case(struct client_store *store, struct client_meta *meta,
		     void (*add)(void *arg, const struct client_entry *entry), void *arg,
		     struct err *e)
{
	(void)store;
	(void)e;
	*meta = current->meta;
	add(arg, &current->entry);
	return 0;
}

static void stored_values_that_no_frame_can_carry_are_rejected(void **state)
{
	static const struct client_store_ops ops = { .load = load_case };
	struct client_store store = { .ops = &ops };
	const struct delivery_config config = { .token = "t",
						.agent = "test",
						.store = &store,
						.message_mode = true,
						.clock = &clock_real };

	(void)state;
	for (current = cases; current < cases + sizeof cases / sizeof cases[0]; current++) {
		struct delivery_engine *client = NULL;

		assert_int_equal(delivery_open(&client, &config, NULL), current->want);
		delivery_free(client);
	}
}

static void a_fetched_group_message_obeys_the_body_limit(void **state)
{
	static const uint8_t zeros[CLIENT_BODY_MAX + 1];
	size_t excess;

	(void)state;
	for (excess = 0; excess <= 1; excess++) {
		struct buf json = BUF_INIT, body = BUF_INIT;

		buf_puts(&json, "{\"body\":\"");
		base64url_put(&json, zeros, CLIENT_BODY_MAX + excess);
		buf_puts(&json, "\"}");
		assert_int_equal(directory_parse_body(json.data, json.len, &body),
				 excess ? ERR_FORMAT : 0);
		assert_int_equal(body.len, excess ? 0 : CLIENT_BODY_MAX);
		buf_release(&json);
		buf_release(&body);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(stored_values_that_no_frame_can_carry_are_rejected),
		cmocka_unit_test(a_fetched_group_message_obeys_the_body_limit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
