#include "services/chat/ephemeral.h"
#include "base/assert.h"
#include "services/account/contact.h"
#include "consensus/node_impl.h"
#include "services/chat/chat_fsm.h"

#include <stdlib.h>

#define WHISPER_LEVEL 3 /* consensus/cluster/feature.h: an older program logs each as a fault */

static void put(struct buf *out, const struct whisper *w)
{
	buf_u8(out, (uint8_t)w->kind);
	buf_u64(out, w->to);
	buf_u64(out, w->from);
	buf_u32(out, w->to_device);
	buf_u32(out, w->from_device);
	buf_put(out, w->bytes, w->len);
}

static bool get(struct whisper *w, struct cursor *c)
{
	w->kind = (enum whisper_kind)cursor_u8(c);
	w->to = cursor_u64(c);
	w->from = cursor_u64(c);
	w->to_device = cursor_u32(c);
	w->from_device = cursor_u32(c);
	w->len = (uint32_t)cursor_left(c);
	w->bytes = cursor_bytes(c, w->len);
	return !c->bad && w->len <= WHISPER_BYTES_MAX;
}

static bool behind(struct node *n, uint64_t peer)
{
	return n->env.net->ops->queued(n->env.net, peer) > SUB_NET_BACKLOG_MAX;
}

/* ---- to a leader ------------------------------------------------------------------- */

void node_whisper(struct node *n, const struct whisper *w)
{
	struct shard *s = &n->shards[node_shard_of(n, w->to)];
	uint64_t peer;

	AN(w->len <= WHISPER_BYTES_MAX);
	if (s->role == GROUP_LEADER) {
		/* Nobody is called back from inside a call. */
		if (n->whispers.len > WHISPER_QUEUE_MAX)
			return;
		buf_u32(&n->whispers, 25 + w->len);
		put(&n->whispers, w);
		n->woken = true;
		return;
	}
	peer = lead_of(n, s);
	if (!peer || n->feature.level < WHISPER_LEVEL || behind(n, peer))
		return;
	buf_clear(&n->scratch);
	buf_u8(&n->scratch, MSG_WHISPER);
	buf_u32(&n->scratch, s->id);
	put(&n->scratch, w);
	rpc_post(n, peer);
}

void node_sub_here(struct node *n, struct node_sub *sub, bool here)
{
	struct sub_priv *sp = sub_priv(sub);

	if (sp->follower) {
		sp->follower->here = here;
	} else if (sp->remote && n->feature.level >= WHISPER_LEVEL) {
		buf_clear(&n->scratch);
		buf_u8(&n->scratch, MSG_HERE);
		buf_u64(&n->scratch, sp->id);
		buf_u8(&n->scratch, here);
		rpc_post(n, n->remotes.slots[sp->remote - 1].peer);
	}
}

/* ---- at the leader -------------------------------------------------------------------- */

static void follower_hear(struct node *n, struct follower *f, const struct whisper *w)
{
	if (f->local) {
		if (f->local->whisper && !f->paused)
			f->local->whisper(f->local, w);
		return;
	}
	if (behind(n, f->peer))
		return;
	buf_clear(&n->scratch);
	buf_u8(&n->scratch, MSG_HEARD);
	buf_u64(&n->scratch, f->id);
	put(&n->scratch, w);
	rpc_post(n, f->peer);
}

static void tell(struct node *n, struct shard *s, const struct whisper *w)
{
	struct follower *f = map_get(&s->followers, w->to), *next;

	for (; f; f = next) {
		next = f->next;
		if (!f->started || f->closed || f->serving ||
		    (w->to_device && w->to_device != f->device))
			continue;
		f->serving = true; /* it may leave inside its callback */
		follower_hear(n, f, w);
		f->serving = false;
		if (f->closed)
			free(f);
	}
}

static void answer(struct node *n, struct shard *s, const struct whisper *w, uint64_t seen_ms)
{
	const struct follower *f = map_get(&s->followers, w->to);
	struct whisper a = {
		.kind = WHISPER_PRESENCE, .to = w->from, .from = w->to, .to_device = w->from_device
	};
	uint8_t bytes[5];

	while (f && !(f->started && f->here))
		f = f->next;
	bytes[0] = f != NULL;
	put_u32(bytes + 1, f ? 0 : (uint32_t)(seen_ms / 60000));
	a.bytes = bytes;
	a.len = sizeof bytes;
	node_whisper(n, &a);
}

static void hear(struct node *n, struct shard *s, const struct whisper *w)
{
	uint32_t flags, settings;
	uint64_t seen_ms;
	bool accepted;

	if (s->role != GROUP_LEADER || !shard_works(s))
		return;
	flags = machine_contact(&s->machine, w->to, w->from, &settings, &seen_ms);
	accepted = w->to == w->from ||
		   (flags & (CONTACT_ACCEPTED | CONTACT_BLOCKED)) == CONTACT_ACCEPTED;
	switch (w->kind) {
	case WHISPER_SIGNAL:
		if (accepted)
			tell(n, s, w);
		break;
	case WHISPER_ASK:
		if (accepted && !(settings & SETTING_HIDDEN))
			answer(n, s, w, seen_ms);
		break;
	case WHISPER_PRESENCE:
		if (!(settings & SETTING_HIDDEN))
			tell(n, s, w);
		break;
	}
}

bool whispers_done(struct node *n)
{
	struct buf round = n->whispers;
	struct cursor c = cursor_of(round.data, round.len);

	if (!round.len)
		return false;
	buf_init(&n->whispers); /* answers go into the next round */
	while (cursor_left(&c)) {
		uint32_t len = cursor_u32(&c);
		struct cursor one = cursor_of(cursor_bytes(&c, len), len);
		struct whisper w;

		AN(get(&w, &one));
		hear(n, &n->shards[node_shard_of(n, w.to)], &w);
	}
	buf_release(&round);
	return true;
}

/* ---- messages of peers ------------------------------------------------------------------- */

static void on_whisper(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t shard = cursor_u32(c);
	struct whisper w;

	if (shard >= n->n_shards || !get(&w, c))
		return;
	if (n->shards[shard].role != GROUP_LEADER)
		lead_redirect(n, &n->shards[shard], peer);
	hear(n, &n->shards[shard], &w);
}

static void on_heard(struct node *n, uint64_t peer, struct cursor *c)
{
	struct node_sub *sub = rpc_sub_of(n, peer, c);
	struct whisper w;

	if (sub && sub->whisper && get(&w, c))
		sub->whisper(sub, &w);
}

static void on_here(struct node *n, uint64_t peer, struct cursor *c)
{
	struct follower *f = map_get(&n->peer_followers, peer << 48 ^ cursor_u64(c));
	uint8_t here = cursor_u8(c);

	if (f && cursor_done(c))
		f->here = here;
}

bool whisper_on_message(struct node *n, uint64_t peer, uint8_t type, struct cursor *c)
{
	switch (type) {
	case MSG_WHISPER:
		on_whisper(n, peer, c);
		return true;
	case MSG_HEARD:
		on_heard(n, peer, c);
		return true;
	case MSG_HERE:
		on_here(n, peer, c);
		return true;
	}
	return false;
}
