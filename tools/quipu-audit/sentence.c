/* Turns operators' actions (docs/operations/auditing.md), holds and erasures into sentences. */
#include "tools/quipu-audit/sentence.h"
#include "services/account/account.h"
#include "tools/lib/display.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* The record precedes the command, so it shows a request and not its success. */
static const struct {
	const char *action, *request;
} requests[] = {
	{ "account-add", "create account" },
	{ "account-erase", "erase account" },
	{ "account-hold", "legal hold on account" },
	{ "auditor-grant", "grant a credential to auditor" },
	{ "auditor-revoke", "revoke the credential of auditor" },
	{ "device-add", "add a device to account" },
	{ "device-remove", "remove a device from account" },
	{ "token", "issue an access token for account" },
};

json_t *action_parse(const struct record *r)
{
	if (r->kind != RECORD_OPERATOR || !r->payload_len)
		return NULL;
	return json_loadb((const char *)r->payload, r->payload_len, JSON_REJECT_DUPLICATES, NULL);
}

static const char *get_text(const json_t *o, const char *key)
{
	return json_string_value(json_object_get(o, key)) ?: "";
}

bool action_has_target(const json_t *action, uint64_t account)
{
	char id[17];

	snprintf(id, sizeof id, "%016" PRIx64, account);
	return !strcmp(get_text(action, "target"), id);
}

static void put_value(struct buf *out, const json_t *value)
{
	char *text;

	if (json_is_string(value)) {
		buf_puts(out, json_string_value(value));
	} else if (json_is_boolean(value)) {
		buf_puts(out, json_is_true(value) ? "yes" : "no");
	} else {
		text = json_dumps(value, JSON_ENCODE_ANY);
		buf_puts(out, text ?: "none");
		free(text);
	}
}

/* Returns true if the sentences for a known request express an argument, or if it has no effect. */
static bool is_expressed(const json_t *action, const char *key, const json_t *value)
{
	return (json_is_string(value) && json_equal(value, json_object_get(action, "target"))) ||
	       (json_is_boolean(value) && (!strcmp(key, "on") || !strcmp(key, "lost"))) ||
	       (!strcmp(key, "reason") &&
		json_equal(value, json_object_get(json_object_get(action, "claimed"), key)));
}

static void put_request(struct buf *out, json_t *action)
{
	const char *name = get_text(action, "action"), *request = NULL, *key;
	const json_t *target = json_object_get(action, "target");
	json_t *arguments = json_object_get(action, "arguments"), *value;
	const json_t *on = json_object_get(arguments, "on");
	unsigned n = 0;

	for (size_t i = 0; i < sizeof requests / sizeof *requests && target; i++)
		if (!strcmp(name, requests[i].action))
			request = requests[i].request;
	buf_printf(out, "Operator %s made a request to ", get_text(action, "actor"));
	if (request && !strcmp(name, "account-hold"))
		buf_puts(out, json_is_true(on)	? "place a " :
			      json_is_false(on) ? "release a " :
						  "change a ");
	if (request) {
		buf_printf(out, "%s ", request);
		put_value(out, target);
	} else {
		buf_printf(out, "run the command %s", name);
	}
	json_object_foreach(arguments, key, value) {
		if (request && is_expressed(action, key, value))
			continue;
		buf_printf(out, "%s%s: ", n++ ? "; " : " (", key);
		put_value(out, value);
	}
	buf_puts(out, n ? ")." : ".");
	if (request && json_is_true(json_object_get(arguments, "lost")))
		buf_puts(out, " It applies even if a restore has lost the account or device.");
}

static void put_action(struct buf *out, const struct record *r)
{
	json_t *action = action_parse(r), *claimed = json_object_get(action, "claimed");

	if (!json_is_object(action))
		buf_puts(out, "The record of an operator's action is unreadable.");
	else if (!strcmp(get_text(action, "action"), "failure"))
		buf_printf(out, "The command %s of operator %s failed with the error %s.",
			   get_text(action, "target"), get_text(action, "actor"),
			   get_text(action, "error"));
	else
		put_request(out, action);
	if (*get_text(claimed, "sudo_user"))
		buf_printf(out, " The stated user is %s.", get_text(claimed, "sudo_user"));
	if (*get_text(claimed, "reason"))
		buf_printf(out, " The stated reason is \"%s\".", get_text(claimed, "reason"));
	json_decref(action);
}

static void put_hold(struct buf *out, const struct record *r)
{
	struct hold hold;

	if (!hold_get(&hold, r->payload, r->payload_len)) {
		buf_printf(out, "A legal hold on account %016" PRIx64 " was placed or released.",
			   r->key);
		return;
	}
	buf_printf(out, "The legal hold \"%s\" on account %016" PRIx64 " was %s.", hold.name,
		   r->key, hold.released ? "released" : "placed");
	if (hold.reason.len)
		buf_printf(out, " Its reason is \"%.*s\".", (int)hold.reason.len,
			   (const char *)hold.reason.data);
}

void sentence_put(struct buf *out, const struct record *r)
{
	if (r->kind == RECORD_OPERATOR)
		put_action(out, r);
	else if (r->kind == RECORD_HOLD)
		put_hold(out, r);
	else if (r->kind == RECORD_ERASE && r->flags & RECORD_MOVED)
		buf_printf(out, "A former shard of account %016" PRIx64 " began to erase it too.",
			   r->key);
	else if (r->kind == RECORD_ERASE)
		buf_printf(out, "Account %016" PRIx64 " was closed, and its erasure began.",
			   r->key);
	else if (r->kind == RECORD_ERASE_DEFERRED)
		buf_printf(out,
			   "A legal hold on account %016" PRIx64
			   " deferred the erasure of account %016" PRIx64 ".",
			   r->sender, r->key);
	else if (r->kind == RECORD_ERASE_COMMITTED)
		buf_printf(out,
			   "A shard ordered the deletion of all its payloads of account %016" PRIx64
			   ".",
			   r->key);
}

json_t *sentence_take_json(struct buf *text)
{
	struct buf printable = BUF_INIT;
	json_t *string;

	plain_printable(&printable, text->data, text->len, false);
	string = json_string((const char *)printable.data);
	buf_release(&printable);
	buf_release(text);
	return string;
}
