/* A hostile server attacks a group, alone or with a member, a former member or a removed device.
 * tests/system/groups/cast.h describes the accounts. The honest devices must:
 *
 * - show only the messages of authorized senders, once and under their true author;
 * - give no account a role that the creator has not granted;
 * - give their sender keys only to members, and replace them after a removal;
 * - raise an alarm only after a forged change, and be able to leave in the end. */
#include "base/proto/message_class.h"
#include "client/quipu_devices.h"
#include "tests/system/groups/cast.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define FINAL_STEPS 40

static enum group_member_role accomplice_role = GROUP_ROLE_MEMBER;
static bool forks; /* in this seed's storm */

/* Repeats an operation that only a rate limit can make fail. */
#define INSIST(d, ...)                                                                          \
	for (uint64_t end = now_us() + PATIENCE_US; AWAIT(d, __VA_ARGS__); task_sleep(SECONDS)) \
		if (now_us() > end)                                                             \
	violation("%s cannot complete %s", (d)->name, #__VA_ARGS__)

/* ---- Invariants -------------------------------------------------------------------------- */

static enum group_member_role granted_role(uint64_t account)
{
	if (account == cast.victims[CREATOR].d->user->id)
		return GROUP_ROLE_ADMIN;
	if (account == cast.attackers[ACCOMPLICE].account)
		return accomplice_role;
	return account == cast.victims[MEMBER].d->user->id ? GROUP_ROLE_MEMBER : GROUP_ROLE_NONE;
}

static const struct key_dist *sender_key_of(const struct victim *v)
{
	return &groups_find(v->d->q->sessions, cast.group)->sender_key;
}

static void check_sender_key(const struct victim *v)
{
	const struct key_dist *k = sender_key_of(v);
	const bool used = v->informed_us && k->key.iteration &&
			  (k->key.id != v->key_id || k->key.iteration != v->key_iteration);

	for (const struct key_dist_recipient *r = k->recipients; r < k->recipients + k->n; r++) {
		if (!granted_role(r->account) ||
		    (!k->key.retired && !groupstate_identity(view_of(v), r->account).list_epoch))
			violation("a non-member has the sender key of %s", v->d->name);
		if (used && r->account == cast.attackers[LAPTOP].account && r->list_epoch &&
		    r->list_epoch < cast.removal_epoch)
			violation("%s uses a sender key that a removed device has", v->d->name);
	}
}

static void check_victims(void)
{
	FOR_VICTIMS(v)
	{
		const struct groupstate *s = view_of(v);

		for (uint32_t i = 0; i < s->n; i++)
			if (s->roles[i] > granted_role(s->members[i]))
				violation("%s gives %c the role %u without the creator's signature",
					  v->d->name, 'a' + user_of(s->members[i])->index,
					  s->roles[i]);
		check_sender_key(v);
	}
}

static unsigned char rows[TEXTS_MAX]; /* in the timeline that is being read */

static void check_row(struct device *d, const struct quipu_message *row)
{
	unsigned long n;

	if (row->conversation != cast.group)
		return;
	if (row->author == cast.attackers[OUTSIDER].account)
		violation("%s shows a message of an account that was never a member", d->name);
	if (row->text[0] != 'g')
		return;
	n = strtoul(row->text + 1, NULL, 10);
	if (cast.texts[n].forbidden)
		violation("%s shows g%lu although %s", d->name, n, cast.texts[n].forbidden);
	if (cast.texts[n].author != row->author || rows[n]++)
		violation("%s shows g%lu twice, or under another name", d->name, n);
	count("messages shown in hostile groups");
}

static void check_timelines(void)
{
	FOR_VICTIMS(v)
	{
		memset(rows, 0, sizeof rows);
		device_each_message(v->d, check_row);
	}
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	if (!victim_of(d) || event->type != QUIPU_EVENT_SECURITY)
		return;
	if ((!strcmp(event->error->name, "alarm") && !alert_has_cause(d, event->error)) ||
	    (!strcmp(event->error->name, "group-conflict") && !cast.conflicting))
		violation("%s raised a false alarm: %s", d->name, event->error->message);
}

/* ---- What the honest users do ------------------------------------------------------------ */

static void send_text(struct device *d)
{
	const struct quipu_draft draft = { .text = forgery_new_text(d->user->id, NULL) };
	struct quipu_sent sent;

	if (CALL(d, quipu_send, cast.group, &draft, &sent))
		return;
	task_sleep(SECONDS);
	/* The gateways keep rejecting the epoch of a frozen device. */
	if (victim_of(d) && victim_of(d)->frozen)
		CALL(d, quipu_cancel_message, sent.id);
}

static void restrict_accomplice(void)
{
	struct victim *creator = &cast.victims[CREATOR];
	const uint64_t account = cast.attackers[ACCOMPLICE].account;

	creator->d->withheld = creator->forked ? "POST /v1/groups" : NULL;
	if (one_in(3))
		AWAIT(creator->d, quipu_group_set_role, cast.group, account, QUIPU_ROLE_MEMBER);
	else if (one_in(2))
		AWAIT(creator->d, quipu_group_set_rule, cast.group, QUIPU_RULE_SEND, true);
	else if (!AWAIT(creator->d, quipu_group_remove, cast.group, &account, 1) &&
		 groupstate_role(view_of(creator), account))
		violation("%s reports a removal that it has not applied", creator->d->name);
}

static void inform(struct victim *v)
{
	const uint64_t creator = cast.attackers[LAPTOP].account;
	struct sessions_peer_info pinned;

	if (v->informed_us || !cast.removal_epoch || AWAIT(v->d, quipu_refresh_keys, creator))
		return;
	runtime_read_keys(v->d->q, creator, &pinned);
	if (pinned.epoch < cast.removal_epoch)
		return;
	v->informed_us = now_us();
	v->key_id = sender_key_of(v)->key.id;
	v->key_iteration = sender_key_of(v)->key.iteration;
}

static void remove_laptop(void)
{
	struct device *primary = cast.victims[CREATOR].d;
	const struct attacker *laptop = &cast.attackers[LAPTOP];

	if (cast.removal_epoch)
		return;
	FOR_VICTIMS(v)
	v->frozen |= one_in(2);
	cast.conflicting = true;
	device_switch_off(laptop->d);
	if (!AWAIT(primary, quipu_remove_device, laptop->device))
		cast.removal_epoch = laptop->list.epoch + 1;
}

static void restart(struct victim *v)
{
	device_switch_off(v->d);
	device_start(v->d);
	task_sleep(SECONDS);
}

/* ---- Phases ------------------------------------------------------------------------------ */

static void create_accounts(void)
{
	struct device *all[4], *laptop;

	for (unsigned i = 0; i < 4; i++)
		all[i] = account_new_scripted(true);
	for (unsigned i = 0; i < 4; i++) {
		for (unsigned k = 1; k < 4; k++)
			account_name_contact(all[i], all[(i + k) % 4]->user);
		INSIST(all[i], quipu_sync);
	}
	cast.victims[CREATOR].d = all[0];
	cast.victims[MEMBER].d = all[1];
	cast.attackers[ACCOMPLICE].d = all[2];
	cast.attackers[OUTSIDER].d = all[3];
	cast.attackers[LAPTOP].d = laptop = device_new(all[0]->user);
	for (uint64_t end = now_us() + PATIENCE_US; !account_link(laptop); task_sleep(SECONDS))
		if (now_us() > end)
			violation("%s cannot be linked", laptop->name);
}

static void expect_same_view(void)
{
	const struct groupstate *s = view_of(&cast.victims[MEMBER]);

	expect(s && s->epoch == view_of(&cast.victims[CREATOR])->epoch, "a member lacks its group");
}

static void setup(void)
{
	struct device *creator;
	uint64_t members[2], group = 0;

	create_accounts();
	creator = cast.victims[CREATOR].d;
	members[0] = cast.victims[MEMBER].d->user->id;
	members[1] = cast.attackers[ACCOMPLICE].d->user->id;
	INSIST(creator, quipu_group_create, "group", NULL, members, 2, &group);
	cast.group = group;
	INSIST(creator, quipu_group_set_rule, group, QUIPU_RULE_ADD, true);
	if (one_in(2)) {
		accomplice_role = GROUP_ROLE_ADMIN;
		INSIST(creator, quipu_group_set_role, group, members[1], QUIPU_ROLE_ADMIN);
	}
	for (struct attacker *a = cast.attackers; a < cast.attackers + ATTACKERS; a++) {
		forgery_steal_keys(a);
		INSIST(a->d, quipu_sync);
	}
	eventually(expect_same_view);
	forks = one_in(2);
}

static void misbehave(struct victim *v)
{
	if (one_in(3)) {
		v->refused_until_us = now_us() + random_below(5 * SECONDS);
	} else if (one_in(2)) {
		v->never_caught_up = one_in(2);
		restart(v);
	} else if (forks && one_in(2)) {
		forge_fork(v);
	} else {
		v->frozen = v->forked || one_in(3);
		cast.conflicting |= v->frozen;
	}
}

static void act(struct victim *v)
{
	if (one_in(3))
		send_text(one_in(3) ? cast.attackers[ACCOMPLICE].d : v->d);
	else if (one_in(2))
		restrict_accomplice();
	else if (one_in(2))
		remove_laptop();
	else
		inform(v);
}

static void step(void)
{
	static void (*const actions[])(struct victim *) = {
		forge_message,	     forge_message, forge_message, forge_resend, forge_privilege,
		group_server_replay, misbehave,	    misbehave,	   act,		 act,
	};

	actions[random_below(sizeof actions / sizeof *actions)](
		&cast.victims[random_below(VICTIMS)]);
	check_victims();
}

/* Gives the victims the time, and the one fetch, after which they must reject the laptop. */
static void pass_cutoff(void)
{
	uint64_t start_us;

	remove_laptop();
	FOR_VICTIMS(v)
	{
		inform(v);
		restart(v); /* it forgets an invalid change */
	}
	task_sleep(CUTOFF_US);
	start_us = now_us();
	FOR_VICTIMS(v)
	group_server_deliver(v, NULL, CLASS_EVENT, NULL, bytes_of(NULL, 0));
	task_sleep(10 * SECONDS);
	FOR_VICTIMS(v)
	{
		const struct session_manager *m = v->d->q->sessions;

		v->rejects_laptop = v->informed_us && v->fetched_us > start_us &&
				    sessions_group_status(m, cast.group) ==
					    SESSIONS_GROUP_CURRENT &&
				    !sessions_group_denied(m, cast.group) &&
				    groupstate_role(view_of(v), v->d->user->id);
		if (v->rejects_laptop)
			count("devices past a removal's cutoff");
	}
}

static void leave(struct victim *v)
{
	char path[32];

	v->frozen &= one_in(2);
	v->refused_until_us = 0;
	if (AWAIT(v->d, quipu_group_leave, cast.group))
		violation("%s cannot leave its group", v->d->name);
	snprintf(path, sizeof path, "/v1/groups/%016" PRIx64, cast.group);
	if (device_request(v->d, "GET", path, NULL, NULL) == 200)
		violation("%s is still a member after leaving", v->d->name);
}

static void finish(void)
{
	pass_cutoff();
	for (unsigned i = 0; i < FINAL_STEPS; i++) {
		forks |= i == FINAL_STEPS / 2;
		step();
		task_sleep(200 * MS);
	}
	check_timelines();
	leave(&cast.victims[MEMBER]);
	check_victims();
	/* The remaining checks take minutes, in which the server would keep refusing. */
	FOR_VICTIMS(v)
	device_switch_off(v->d);
}

const struct workload hostile_groups_workload = {
	.name = "hostile_groups",
	.percent = 60,
	.hostile = true,
	.setup = setup,
	.step = step,
	.pause_us = 200 * MS,
	.finish = finish,
	.on_event = on_event,
	.on_frame = group_server_on_frame,
	.on_response = group_server_on_response,
};
