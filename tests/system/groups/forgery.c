/* What the hostile server does to a group with the keys that it has. See cast.h. */
#include "base/proto/message_class.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/group_signer.h"
#include "tests/system/groups/cast.h"

#include <stdio.h>

struct cast cast;

void forgery_steal_keys(struct attacker *a)
{
	const struct session_manager *m = a->d->q->sessions;

	a->account = m->cfg.account;
	a->device = m->cfg.device;
	a->key = m->own->self.ik;
	a->list = peers_find(m, a->account)->list;
	FOR_VICTIMS(v)
	{
		struct sender_key *key = &a->sender_keys[v - cast.victims];
		struct content c = { .kind = CONTENT_SENDER_KEY };
		struct buf b = BUF_INIT;

		sender_key_generate(key, 0, &world.rand);
		sender_key_encode_distribution(key, cast.group, &b);
		c.data = buf_bytes(&b);
		device_send_content(a->d, v->d->user->id, &c);
		buf_release(&b);
	}
}

/* ---- Messages ---------------------------------------------------------------------------- */

const char *forgery_new_text(uint64_t author, const char *forbidden)
{
	static char text[16];

	AN(cast.n_texts < TEXTS_MAX);
	cast.texts[cast.n_texts].author = author;
	cast.texts[cast.n_texts].forbidden = forbidden;
	snprintf(text, sizeof text, "g%u", cast.n_texts++);
	trace("%s is forbidden: %s", text, forbidden ? forbidden : "no");
	return text;
}

static void encode_text(const struct attacker *a, const uint8_t mid[16], const char *forbidden,
			struct buf *out)
{
	struct content c = { .kind = CONTENT_TEXT,
			     .conversation = cast.group,
			     .text = bytes_text(forgery_new_text(a->account, forbidden)) };

	memcpy(c.mid, mid, sizeof c.mid);
	AZ(content_encode(&c, out, NULL));
	count(forbidden ? "forged messages, forbidden" : "forged messages, in time");
}

/* This repeats the rule, so that a fault in the product's version is noticed. */
static bool may_write(const struct victim *v, uint64_t account)
{
	const struct groupstate *s = view_of(v);

	return groupstate_identity(s, account).list_epoch &&
	       (!(s->rules & GROUPRULES_SEND) || groupstate_role(s, account) >= GROUP_ROLE_ADMIN);
}

/* Returns why the victim must not show the attacker's message, whichever epoch it claims. */
static const char *why_forbidden(const struct victim *v, const struct attacker *a)
{
	const uint32_t recorded = groupstate_identity(view_of(v), a->account).list_epoch;
	const bool notified = !memcmp(v->noticed, view_of(v)->hash, SHA256_LEN);

	if (a == &cast.attackers[OUTSIDER])
		return "its sender was never a member";
	if (notified && !may_write(v, a->account))
		return "its sender has lost the right to write";
	if (a != &cast.attackers[LAPTOP] || !cast.removal_epoch)
		return NULL;
	if (notified && recorded >= cast.removal_epoch)
		return "the group names a list without its device";
	if (v->informed_us && now_us() > v->informed_us + CUTOFF_US &&
	    delivery_state(v->d->q->engine) == DELIVERY_LIVE)
		return "its device is removed";
	return NULL;
}

/* Reads the hash of an earlier epoch from the victim's timeline, where it is the message ID. */
static struct sender_key_context claimed;

static void pick_epoch(struct device *d, const struct quipu_message *row)
{
	(void)d;
	if (!row->change || row->conversation != cast.group || !one_in(3))
		return;
	claimed.gepoch = row->change->epoch;
	memcpy(claimed.state_hash, row->mid, sizeof claimed.state_hash);
}

void forge_message(struct victim *v)
{
	struct attacker *a = &cast.attackers[random_below(ATTACKERS)];
	const char *forbidden = why_forbidden(v, a);
	struct buf plain = BUF_INIT, body = BUF_INIT;
	unsigned message_class = CLASS_MESSAGE;
	uint8_t mid[16];

	claimed = (struct sender_key_context){
		cast.group, view_of(v)->epoch, a->account, a->device, { 0 }
	};
	memcpy(claimed.state_hash, view_of(v)->hash, sizeof claimed.state_hash);
	device_each_message(v->d, pick_epoch);
	if (one_in(20)) {
		claimed.state_hash[0] ^= 1;
		cast.conflicting = true;
		forbidden = "it names another history";
	} else if (one_in(20)) {
		message_class = CLASS_CONTROL;
		forbidden = "its class evades the rule for writing";
	}
	rand_fill(&world.rand, mid, sizeof mid);
	encode_text(a, mid, forbidden, &plain);
	AZ(sender_key_encrypt(&a->sender_keys[v - cast.victims], &claimed, plain.data, plain.len, 0,
			      &body));
	group_server_deliver(v, a, message_class, mid, buf_bytes(&body));
	buf_release(&plain);
	buf_release(&body);
}

void forge_resend(struct victim *v)
{
	const struct attacker *a = &cast.attackers[ACCOMPLICE];
	struct content c = { .kind = CONTENT_RESEND, .ref.sender = a->account };
	const bool authorized = may_write(v, a->account);
	struct buf plain = BUF_INIT;

	if (authorized && (prim_is_zero(v->placeholder, 16) || one_in(2))) {
		rand_fill(&world.rand, v->placeholder, sizeof v->placeholder);
		group_server_deliver(v, a, CLASS_MESSAGE, v->placeholder, bytes_text("?"));
		return;
	}
	memcpy(c.ref.mid, v->placeholder, sizeof c.ref.mid);
	encode_text(a, c.ref.mid, authorized ? NULL : "it fills a placeholder without the right",
		    &plain);
	c.data = buf_bytes(&plain);
	device_send_content(a->d, v->d->user->id, &c);
	buf_release(&plain);
}

/* ---- Changes ----------------------------------------------------------------------------- */

static void offer(struct victim *v, const struct groupchange *c)
{
	struct buf b = BUF_INIT;

	trace("%s: is offered action %u of %016llx for epoch %u", v->d->name, c->action,
	      (unsigned long long)c->actor, c->epoch);
	v->d->deceived = true;
	groupchange_encode(&b, c);
	if (one_in(2)) {
		buf_clear(&v->offered);
		buf_put(&v->offered, b.data, b.len);
		buf_clear(&b);
	}
	group_server_deliver(v, NULL, CLASS_EVENT, NULL, buf_bytes(&b));
	buf_release(&b);
}

/* Returns a new identity for the creator's account, with a later list than any real one. */
static struct attacker impersonate_creator(void)
{
	const uint64_t account = cast.victims[CREATOR].d->user->id;
	struct attacker a = { .account = account,
			      .device = 1,
			      .key = group_signer_key(account),
			      .list = group_signer_list(account) };

	a.list.epoch = 100;
	a.list.previous[0] = 1;
	devlist_sign(&a.list, &a.key);
	return a;
}

static struct attacker choose_unauthorized_signer(const struct victim *v)
{
	const struct attacker *accomplice = &cast.attackers[ACCOMPLICE];
	struct attacker a = cast.attackers[LAPTOP];

	if (v->rejects_laptop && one_in(2))
		return a;
	if (groupstate_role(view_of(v), accomplice->account) < GROUP_ROLE_ADMIN && one_in(3))
		return *accomplice;
	if (one_in(3))
		return cast.attackers[OUTSIDER];
	a.key = accomplice->key;
	return one_in(2) ? a : impersonate_creator();
}

void forge_privilege(struct victim *v)
{
	const struct attacker signer = choose_unauthorized_signer(v);
	const struct attacker *outsider = &cast.attackers[OUTSIDER];
	const struct attacker *target = one_in(3) ? &cast.attackers[ACCOMPLICE] : outsider;
	struct groupchange c;

	groupstate_init_change(view_of(v), &c,
			       target == outsider ? GROUPCHANGE_ADD : GROUPCHANGE_ROLE,
			       signer.account, signer.device);
	c.list = signer.list;
	if (signer.account == outsider->account && one_in(2)) {
		c.action = GROUPCHANGE_JOIN;
	} else {
		c.role = target == outsider ? GROUP_ROLE_NONE : GROUP_ROLE_ADMIN;
		c.identities[0] = group_identity_of(&target->list);
		c.targets[c.n++] = target->account;
	}
	groupchange_sign(&c, &signer.key, c.n ? NULL : &outsider->key);
	count("forged changes, unauthorized");
	offer(v, &c);
}

void forge_fork(struct victim *v)
{
	const struct attacker *a = &cast.attackers[PICK(ACCOMPLICE, LAPTOP)];
	const uint64_t action = PICK(GROUPCHANGE_TIMER, GROUPCHANGE_REKEY, GROUPCHANGE_DEVICE,
				     GROUPCHANGE_DEVICE, GROUPCHANGE_EVICTED,
				     GROUPCHANGE_REREGISTERED);
	const bool is_signed = action == GROUPCHANGE_TIMER || action == GROUPCHANGE_REKEY;
	struct groupchange c;

	groupstate_init_change(view_of(v), &c, (enum groupchange_action)action,
			       !is_signed && one_in(8) ? v->d->user->id : a->account,
			       is_signed ? a->device : 0);
	c.list = a->list;
	c.data_len = action == GROUPCHANGE_REKEY ? SHA256_LEN : 0;
	rand_fill(&world.rand, c.data, c.data_len);
	if (!is_signed && action != GROUPCHANGE_EVICTED)
		c.number = (uint32_t)PICK(1, a->list.epoch, a->list.epoch + 1, UINT32_MAX);
	groupchange_sign(&c, is_signed ? &a->key : NULL, NULL);
	v->frozen = v->forked = cast.conflicting = true;
	count("forged changes, forks");
	offer(v, &c);
}
