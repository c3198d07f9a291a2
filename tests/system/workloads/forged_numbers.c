/* A hostile server puts another account behind a phone number.
 *
 * During the storm it forges the responses to lookups, which must then fail. At the end it logs a
 * false account for a number, and withdraws it before the owner's next audit, which must notice. */
#include "tests/system/world.h"
#include "base/alloc.h"
#include "base/crypto/oprf.h"
#include "gateway/auth/verification_token.h"
#include "services/keys/keys.h"
#include "tests/lib/operation.h"

#include <stdlib.h>
#include <string.h>

#define ENTRY_LEN 24
#define VERSIONS_MAX 3 /* that a number can have before the attack */

enum attack { NO_ATTACK, REPLACE_ACCOUNT, USE_OTHER_KEY, ATTACKS };

static struct device *seeker, *owner;
static enum attack attack;
static uint64_t redirection; /* the XOR of the real and the false account */
static bool owner_is_alerted;

static void replace_accounts(json_t *bucket)
{
	struct buf b = BUF_INIT;

	if (json_get_buf(json_object_get(bucket, "entries"), &b)) {
		for (size_t at = 16; at < b.len; at += ENTRY_LEN)
			put_u64(b.data + at, get_u64(b.data + at) ^ redirection);
		json_object_set_new(bucket, "entries", json_bytes(b.data, b.len));
	}
	buf_release(&b);
}

/* Under a key of its own, the server could log any account without the owner noticing. */
static void evaluate_with_other_key(const struct client_request *request, json_t *response)
{
	static const uint8_t key[OPRF_KEY] = { 7 }, nonce[OPRF_KEY] = { 9 };
	static struct oprf_batch batch = { .n = 1 };
	json_t *body = json_loadb(request->body, request->body_len, 0, NULL);

	AN(json_get_bytes(json_array_get(json_object_get(body, "elements"), 0), batch.blinded[0],
			  OPRF_ELEMENT));
	AN(oprf_evaluate(key, nonce, &batch));
	json_object_set_new(response, "elements",
			    json_pack("[o]", json_bytes(batch.evaluated[0], OPRF_ELEMENT)));
	json_object_set_new(response, "proof", json_bytes(batch.proof, OPRF_PROOF));
	json_decref(body);
}

static void on_response(struct device *d, const struct client_request *request,
			struct forged_response *response)
{
	bool is_evaluation = !strcmp(request->path, "/v1/discovery/evaluate");

	if (d != seeker || response->status != 200 || strncmp(request->path, "/v1/discovery/", 14))
		return;
	if (attack == REPLACE_ACCOUNT && !is_evaluation) {
		replace_accounts(response->json);
	} else if (attack == USE_OTHER_KEY && is_evaluation) {
		d->deceived = true;
		evaluate_with_other_key(request, response->json);
	}
}

static void step(void)
{
	const struct user *sought = &world.users[random_below(2)];
	const char *number = sought->number;
	static uint64_t found;

	if (!(seeker = random_device(NULL)))
		return;
	attack = (enum attack)random_below(ATTACKS);
	redirection = world.users[0].id ^ world.users[1].id;
	count("hostile server: number lookups");
	if (!AWAIT(seeker, quipu_find, &number, 1, &found) && (attack || found != sought->id))
		violation("%s has accepted %016llx as the account of %s", seeker->name,
			  (unsigned long long)found, number);
	seeker = NULL;
}

static struct keylog_label label_of(const struct user *u)
{
	char *path = xasprintf("%s/number.key", world.directory);
	uint8_t key[OPRF_KEY], output[OPRF_OUTPUT];
	struct verification_key *k;

	AZ(verification_key_open(&k, path, false, &world.rand, NULL));
	verification_oprf_key(k, key);
	AN(oprf(key, u->number, strlen(u->number), output));
	verification_key_free(k);
	free(path);
	return keylog_number_label(output);
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	owner_is_alerted |= d == owner && event->type == QUIPU_EVENT_SECURITY &&
			    strstr(event->error->message, "your phone number");
}

static void finish(void)
{
	struct keys_log_enqueue_request withdraw;
	struct keylog_label label;
	struct cmd cmd;

	if (one_in(2) || !eventually(ledger_check))
		return;
	owner = world.users[random_below(2)].primary;
	owner->deceived = true;
	device_switch_off(owner);
	count("hostile server: numbers inserted and withdrawn");
	label = label_of(owner->user);
	for (uint32_t versions = VERSIONS_MAX; versions; versions--)
		server_forge_key_log(label, versions);
	keylog_label_text(&label, withdraw.label);
	cmd = encode_call(keys_log_enqueue(&withdraw, NULL));
	AZ(server_command(keys_label_shard_key(withdraw.label), &cmd));
	task_sleep(10 * SECONDS);
	sim_skip(&world.cluster.sim, 3 * DAYS);
	device_start(owner);
}

static void check(void)
{
	expect(!owner || owner_is_alerted,
	       "%s has not noticed that its number led to another account",
	       owner ? owner->name : "");
}

const struct workload forged_numbers_workload = {
	.name = "forged_numbers",
	.percent = 25,
	.hostile = true,
	.step = step,
	.pause_us = 3 * SECONDS,
	.finish = finish,
	.check = check,
	.on_event = on_event,
	.on_response = on_response,
};
