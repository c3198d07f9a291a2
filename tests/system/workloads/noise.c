/* A stranger sends records that no device can decrypt, of every class. It may have no prekeys, so
 * that nothing can be sent back to it. */
#include "client/quipu_devices.h"
#include "tests/system/world.h"
#include "base/codec/base64.h"
#include "base/proto/message_class.h"

#include <inttypes.h>

static struct device *attacker;

static void setup(void)
{
	attacker = account_new_scripted(one_in(2));
	AWAIT(attacker, quipu_disconnect); /* its own sends would take the sequence numbers */
}

static void put_random(struct buf *json, uint8_t first, size_t n)
{
	uint8_t bytes[300];

	rand_fill(&world.rand, bytes, n);
	bytes[0] = first;
	buf_u8(json, '"');
	base64url_put(json, bytes, n);
	buf_u8(json, '"');
}

static void put_keys(struct buf *json, struct device *victim)
{
	struct quipu_devices *list;
	struct sessions_peer_info own;

	if (!victim->q->sessions || quipu_get_devices(victim->q, &list, NULL))
		return;
	sessions_get_peer(victim->q->sessions, victim->user->id, &own);
	buf_printf(json, ",\"list\":%u,\"keys\":[", own.epoch);
	for (size_t i = 0; i < list->n; i++) {
		buf_printf(json, "%s{\"device\":%u,\"kind\":%u,\"bytes\":", i ? "," : "",
			   list->items[i].id, (unsigned)PICK(1, 2));
		put_random(json, (uint8_t)PICK(1, 2, 255), 1 + random_below(200));
		buf_u8(json, '}');
	}
	buf_u8(json, ']');
	quipu_free(list);
}

static void step(void)
{
	static uint64_t seq;
	struct device *victim = random_device(NULL);
	struct buf json = BUF_INIT;
	char path[48];

	if (!victim)
		return;
	snprintf(path, sizeof path, "/v1/messages/%016" PRIx64, victim->user->id);
	buf_printf(&json, "{\"seq\":%" PRIu64 ",\"after\":0,\"seen\":0,\"class\":%u,\"mid\":",
		   1000 + ++seq,
		   CLASS_MESSAGE + (unsigned)random_below(one_in(2) ? 1 : CLASS_CALL));
	put_random(&json, 1, 16);
	buf_puts(&json, ",\"body\":");
	put_random(&json, 1, 1 + random_below(300));
	if (!one_in(5))
		put_keys(&json, victim);
	buf_put(&json, "}", 2);
	if (device_request(attacker, "PUT", path, (char *)json.data, NULL) == 200)
		count("hostile records: noise");
	buf_release(&json);
}

const struct workload noise_workload = {
	.name = "noise",
	.percent = 35,
	.setup = setup,
	.step = step,
	.pause_us = SECONDS,
	.steps_in_calm = true,
};
