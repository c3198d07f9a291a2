/* A hostile server interferes with the linking of a device. It invents offers, replaces keys, and
 * corrupts or swaps messages. It knows everything except the secret in the code, and the device
 * confirms whatever it is shown. account_link() checks that every offer is genuine. */
#include "base/codec/base64.h"
#include "tests/system/world.h"

#include <string.h>

#define PATH "/v1/devices/link/"
#define ID_CHARS 22

enum attack { INVENT_OFFER, REPLACE_KEY, CORRUPT_MESSAGE, SWAP_MESSAGES, ATTACKS };

static const char *const keys[] = { "xwing", "identity", "auth_key" };
static const char *const messages[] = { "offer", "acceptance", "grant" };

static struct device *victim;
static enum attack attack;
static unsigned target; /* index of the key or the message */

static void invent_offer(const char *id, json_t *response)
{
	struct linking_channel c = { .offer = { .account = victim->user->id, .name = "you" } };
	const uint8_t secret[PRIM_KEY] = { 0 };
	struct buf b = BUF_INIT;

	AN(base64url_get(&b, id, ID_CHARS));
	memcpy(c.code.id, b.data, LINKING_ID);
	memcpy(c.code.name, victim->name, sizeof victim->name);
	json_get_bytes(json_object_get(response, "xwing"), c.request.kem, LINKING_KEM_PK);
	json_get_bytes(json_object_get(response, "identity"), c.request.ik, PRIM_KEY);
	json_get_bytes(json_object_get(response, "auth_key"), c.request.auth, PRIM_KEY);
	sha256(&c.request, sizeof c.request, c.code.hash);
	AZ(linking_connect(&c, secret));
	buf_clear(&b);
	linking_put_offer(&c, &world.rand, &b);
	json_object_set_new(response, "offer", json_bytes(b.data, b.len));
	buf_release(&b);
}

static void corrupt(json_t *response, const char *field)
{
	struct buf b = BUF_INIT;

	if (json_get_buf(json_object_get(response, field), &b)) {
		b.data[random_below(b.len)] ^= 1;
		json_object_set_new(response, field, json_bytes(b.data, b.len));
	}
	buf_release(&b);
}

static void on_response(struct device *d, const struct client_request *request,
			struct forged_response *forged)
{
	json_t *response = forged->json;

	if (!victim || d->user != victim->user || !json_object_get(response, "xwing"))
		return;
	if (attack == INVENT_OFFER && d == victim)
		invent_offer(request->path + strlen(PATH), response);
	else if (attack == REPLACE_KEY || attack == CORRUPT_MESSAGE)
		corrupt(response, attack == REPLACE_KEY ? keys[target] : messages[target]);
	else if (attack == SWAP_MESSAGES)
		json_object_set(response, messages[1 + target % 2],
				json_object_get(response, messages[target % 2]));
}

/* One attempt per seed, because each waits for its timeout. */
static void step(void)
{
	static bool done;
	struct user *u = random_user(NULL);

	if (done || u->busy || u->erased || !(victim = device_new(u)))
		return;
	done = u->busy = true;
	attack = (enum attack)random_below(ATTACKS);
	target = (unsigned)random_below(3);
	count("hostile server: links");
	if (account_link(victim))
		violation("%s was linked although the server changed the exchange", victim->name);
	device_switch_off(victim);
	victim = NULL;
	account_remove_leftovers(u);
	u->busy = false;
}

const struct workload forged_links_workload = {
	.name = "forged_links",
	.percent = 25,
	.hostile = true,
	.step = step,
	.pause_us = 2 * SECONDS,
	.on_response = on_response,
};
