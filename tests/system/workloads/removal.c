/* A linked device is removed by the primary device, or logs out. Sometimes it is linked again,
 * which keeps its history and its queued messages. The remaining devices must agree on a state key
 * that it did not have, and replace the table keys of their groups. */
#include "client/contacts/group_info.h"
#include "client/contacts/profile_store.h"
#include "client/e2ee/group/profile_key.h"
#include "client/sessions/peers.h"
#include "client/timeline/model/consent.h"
#include "tests/system/world.h"

#define TABLE_KEYS_MAX 256

static struct buf stolen_keys;
static struct stolen_table_key {
	const struct user *user;
	uint32_t device;
	uint64_t group;
	uint8_t key[PRIM_KEY];
} table_keys[TABLE_KEYS_MAX];
static unsigned n_table_keys;

/* Returns NULL if the device is not a member, or lacks the key. */
static const uint8_t *table_key_of(const struct device *d, uint64_t group)
{
	const struct group_info *info = group_info_find(d->q, group);

	return info && sessions_group_has_this_device(d->q->sessions, group) ?
		       group_info_table_key(info, sessions_group_state(d->q->sessions, group)) :
		       NULL;
}

static void steal_table_keys(const struct device *d)
{
	const struct group_table *t = group_table(d->q);

	for (size_t i = 0; i < t->n && n_table_keys < TABLE_KEYS_MAX; i++) {
		const uint8_t *key = table_key_of(d, t->items[i]->id);

		if (!key)
			continue;
		table_keys[n_table_keys] = (struct stolen_table_key){ .user = d->user,
								      .device = d->q->device,
								      .group = t->items[i]->id };
		memcpy(table_keys[n_table_keys++].key, key, PRIM_KEY);
	}
}

/* Returns the primary device, if it runs and has dropped the thief's device from its list. */
static const struct device *informed_primary(const struct stolen_table_key *k)
{
	const struct device *d = k->user->primary;
	const struct sessions_peer *own = device_is_active(d) && device_is_up(d) && d->q->sessions ?
						  peers_find(d->q->sessions, k->user->id) :
						  NULL;

	return own && own->has_list && !devlist_device(&own->list, k->device) ? d : NULL;
}

static void check_entry(const struct stolen_table_key *k, const uint8_t *entry)
{
	const struct device *primary = informed_primary(k);
	uint8_t found[PROFILE_KEY_LEN], current[PROFILE_KEY_LEN], state_key[PRIM_KEY];

	if (!primary || !group_profile_key_decrypt(found, k->key, k->group, k->user->id, entry))
		return;
	sessions_state_key(primary->q->sessions, state_key);
	profile_derive_key(current, state_key);
	if (!memcmp(found, current, sizeof found))
		violation("a removed device can read the new profile key of %s", primary->name);
}

static void on_response(struct device *d, const struct client_request *request,
			struct forged_response *response)
{
	const size_t size = 8 + GROUP_PROFILE_ENTRY_LEN;
	struct buf entries = BUF_INIT;

	(void)d;
	if (!strstr(request->path, "/profile-keys"))
		return;
	json_get_buf(json_object_get(response->json, "entries"), &entries);
	for (size_t at = 0; at + size <= entries.len; at += size)
		for (unsigned i = 0; i < n_table_keys; i++)
			check_entry(&table_keys[i], entries.data + at + 8);
	buf_release(&entries);
}

static void check_table_key(const struct stolen_table_key *k)
{
	const struct device *primary = informed_primary(k);
	const uint8_t *key = primary ? table_key_of(primary, k->group) : NULL;

	if (key && group_was_chosen(primary->q, group_info_find(primary->q, k->group)) &&
	    !groups_is_denied(primary->q, k->group))
		expect(memcmp(key, k->key, PRIM_KEY), "a removed device knows a table key of %s",
		       primary->name);
}

static bool has_stopped(void *arg)
{
	struct device *d = arg;

	return device_is_up(d) && quipu_state(d->q, NULL) == QUIPU_STATE_STOPPED;
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *u = d ? d->user : NULL;

	if (!d || d == u->primary || u->busy || !d->q->sessions)
		return;
	u->busy = true;
	sessions_state_key(d->q->sessions, buf_extend(&stolen_keys, PRIM_KEY));
	steal_table_keys(d);
	device_retire(d);
	count("devices removed");
	if (one_in(3) && !AWAIT(d, quipu_logout))
		count("devices logged out");
	account_remove_leftovers(u);
	if (!task_until(has_stopped, d, PATIENCE_US))
		violation("%s does not notice that it was removed", d->name);
	if (one_in(2) && account_link(d))
		count("removed devices linked again");
	else
		device_switch_off(d);
	u->busy = false;
}

static void check(void)
{
	for (unsigned i = 0; i < n_table_keys; i++)
		check_table_key(&table_keys[i]);
	FOR_DEVICES(d) {
		const struct device *primary = d->user->primary;
		uint8_t key[PRIM_KEY], expected[PRIM_KEY];

		if (!stolen_keys.len || !device_is_active(d) || !device_is_up(d) ||
		    !d->q->sessions || !device_is_up(primary) || !primary->q->sessions)
			continue;
		sessions_state_key(d->q->sessions, key);
		sessions_state_key(primary->q->sessions, expected);
		expect(!memcmp(key, expected, sizeof key), "%s lacks the state key", d->name);
		expect(!memmem(stolen_keys.data, stolen_keys.len, key, sizeof key),
		       "a removed device knows the state key of %s", d->name);
	}
}

const struct workload removal_workload = {
	.name = "removal",
	.percent = 35,
	.step = step,
	.pause_us = 4 * SECONDS,
	.check = check,
	.on_response = on_response,
};
