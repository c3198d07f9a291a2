/* A hostile server shows one device a fork of the key log, signed with the real key. One direct or
 * group message between that device and a contact, in either direction, must raise an alert.
 *
 * The fork may pose as a restore, which only that device sees. The contact's next direct message
 * must then raise the alert. If that restore has lost the contact's entries, as it would to
 * withdraw false ones, the device must report both the keys and the number, without any message. */
#include "tests/system/world.h"
#include "gateway/rest/routes.h"
#include "services/keys/keylog.h"
#include "tests/lib/keylog_model.h"

#include <string.h>

static struct device *victim, *contact, *recipient;
static struct keylog_model fork_log;
static uint64_t group;
static enum { FORK, FAKED_RESTORE, WITHDRAWAL, ATTACKS } attack;
static uint64_t size_without_contact;
static bool is_alerted, misses_keys, misses_number;

static struct fsm *find_key_log(void)
{
	for (;; task_sleep(SECONDS))
		for (unsigned i = 1; i <= world.config.nodes; i++) {
			struct node *n = world.cluster.nodes[i].node;

			if (n && node_leads(n, KEYLOG_SHARD))
				return node_local_fsm(n, KEYLOG_SHARD);
		}
}

static void setup(void)
{
	victim = account_new_scripted(true);
	size_without_contact = keylog_store_size(find_key_log());
	contact = account_new_scripted(true);
	account_name_contact(victim, contact->user);
	account_name_contact(contact, victim->user);
	AWAIT(victim, quipu_sync);
	if (one_in(2))
		AZ(AWAIT(contact, quipu_group_create, "group", NULL, &victim->user->id, 1, &group));
}

static void fork_key_log(void)
{
	struct keylog_reader reader = { .m = find_key_log() };
	struct keylog_entry entry;

	keylog_model_init(&fork_log, 0);
	AZ(transparency_load_key(&fork_log.key, &world.conf, &world.rand, NULL));
	conf_cluster_id(&world.conf, fork_log.cluster);
	fork_log.epoch = fsm_cluster_epoch(reader.m) + (attack != FORK);
	while (fork_log.size <
	       (attack == WITHDRAWAL ? size_without_contact : keylog_store_size(reader.m))) {
		keylog_store_source(&reader).read_entry(&reader, fork_log.size, &entry);
		keylog_model_append(&fork_log, entry.path, &entry.record);
	}
	for (uint8_t n = (uint8_t)PICK(1, 2, 3); n; n--)
		keylog_model_append(&fork_log, (const uint8_t[SHA256_LEN]){ n }, &entry.record);
}

/* The log has only the hashes of lists, so the lists come from the honest responses. */
static void learn_lists(const json_t *lists)
{
	const json_t *v;
	size_t i;

	json_array_foreach(lists, i, v) {
		uint8_t hash[SHA256_LEN];
		struct buf list = BUF_INIT;

		AN(json_get_buf(v, &list));
		sha256(list.data, list.len, hash);
		for (struct model_entry *e = fork_log.entries; e < fork_log.entries + fork_log.size;
		     e++)
			if (!e->list.len && !memcmp(e->entry.record.value, hash, sizeof hash))
				buf_put(&e->list, list.data, list.len);
		buf_release(&list);
	}
}

static void on_response(struct device *d, const struct client_request *request,
			struct forged_response *response)
{
	struct buf json = BUF_INIT;

	if (d != victim || !fork_log.size || response->status != 200 ||
	    strncmp(request->path, "/v1/transparency/search", 23))
		return;
	learn_lists(json_object_get(response->json, "lists"));
	keylog_model_search(&fork_log, request->path,
			    clock_wall_ms(&world.cluster.sim.clock) / 1000, &json);
	json_decref(response->json);
	response->json = json_loadb((const char *)json.data, json.len, 0, NULL);
	buf_release(&json);
}

static bool on_frame(struct device *d, struct wire *w)
{
	if (d == victim && fork_log.size && w->u[W_T] == WIRE_WELCOME)
		wire_set(w, W_EPOCH, fork_log.epoch);
	return true;
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	if (event->type != QUIPU_EVENT_SECURITY)
		return;
	is_alerted |= d == recipient && !strcmp(event->error->name, "alarm") &&
		      strstr(event->error->message,
			     attack == FORK ? "see different key logs" : "from before the restore");
	misses_keys |= d == victim && !strcmp(event->error->name, "keys-withdrawn");
	misses_number |= d == victim && !strcmp(event->error->name, "number-changed");
}

static void send_across(struct device *sender)
{
	recipient = sender == victim ? contact : victim;
	CALL(sender, quipu_send, group && attack == FORK ? group : recipient->user->id,
	     &(struct quipu_draft){ .text = "hello" }, NULL);
}

static void fake_restore(void)
{
	const char *number = contact->user->number;
	uint64_t found;

	count(attack == WITHDRAWAL ? "hostile server: restores that withdraw" :
				     "hostile server: restores for one device");
	if (AWAIT(victim, quipu_find, &number, 1, &found) ||
	    AWAIT(victim, quipu_refresh_keys, contact->user->id))
		violation("%s cannot look up its contact", victim->name);
	device_switch_off(victim);
	victim->deceived = true;
	fork_key_log();
	device_start(victim);
	task_sleep(MINUTES);
	if (attack == FAKED_RESTORE)
		send_across(contact);
	else
		sim_skip(&world.cluster.sim, 2 * DAYS);
}

static void finish(void)
{
	if (!eventually(ledger_check))
		return;
	attack = random_below(ATTACKS);
	if (attack != FORK) {
		fake_restore();
		return;
	}
	count(group ? "hostile server: key log forks, in a group" :
		      "hostile server: key log forks");
	fork_key_log();
	server_forge_key_log(keylog_account_label(1), 0);
	server_forge_key_log(keylog_account_label(2), 0);
	task_sleep(2 * MINUTES); /* after which both ask for a new head */
	if (AWAIT(victim, quipu_refresh_keys, contact->user->id) ||
	    AWAIT(contact, quipu_refresh_keys, victim->user->id))
		violation("a fork of the key log is not consistent in itself");
	send_across(one_in(2) ? victim : contact);
}

static void check(void)
{
	expect(!recipient || is_alerted, "%s has not noticed the fork of the key log",
	       recipient ? recipient->name : "");
	expect(attack != WITHDRAWAL || (misses_keys && misses_number),
	       "%s has not noticed that a restore has withdrawn %s", victim->name,
	       misses_keys ? "a number" : "keys");
}

const struct workload forked_key_log_workload = {
	.name = "forked_key_log",
	.percent = 35,
	.hostile = true,
	.setup = setup,
	.finish = finish,
	.check = check,
	.on_event = on_event,
	.on_response = on_response,
	.on_frame = on_frame,
};
