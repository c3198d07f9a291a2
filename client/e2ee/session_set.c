#include "client/e2ee/session_set.h"
#include "base/assert.h"
#include "base/cursor.h"

#define DAY_MS KEYRING_DAY_MS

void sessions_init(struct sessions *s)
{
	memset(s, 0, sizeof *s);
}

void sessions_release(struct sessions *s)
{
	while (s->n > 0)
		session_free(s->list[--s->n]);
	sessions_init(s);
}

/* ---- which one is active */

static void add_active(struct sessions *s, struct session *fresh)
{
	if (s->n == 1 + SESSIONS_ARCHIVED)
		session_free(s->list[--s->n]);
	memmove(s->list + 1, s->list, s->n * sizeof *s->list);
	s->list[0] = fresh;
	s->n++;
}

static void make_active(struct sessions *s, unsigned at)
{
	struct session *active = s->list[at];

	memmove(s->list + 1, s->list, at * sizeof *s->list);
	s->list[0] = active;
}

/* ---- beginning */

static bool older(uint64_t made_ms, uint64_t now_ms, unsigned days)
{
	return now_ms > made_ms && now_ms - made_ms > days * DAY_MS;
}

enum sessions_need sessions_need(const struct sessions *s, const struct identity *self,
				 const struct peer *peer, uint64_t now_ms)
{
	const struct session *a = s->list[0];

	if (s->n == 0 || !session_is_with(a, peer) ||
	    a->suite < suite_between(self->suites, peer->suites) ||
	    (!a->answered && older(a->made_ms, now_ms, SESSIONS_UNANSWERED_DAYS)))
		return SESSIONS_NONE;
	if (older(a->made_ms, now_ms, SESSIONS_RENEW_DAYS) || a->sent >= SESSIONS_RENEW_MESSAGES)
		return SESSIONS_STALE;
	return SESSIONS_READY;
}

static int check_bundle(const struct identity *self, const struct peer *peer,
			const struct prekey_bundle *b)
{
	enum suite suite = suite_between(self->suites, peer->suites);

	if (b->device != peer->device || memcmp(b->identity, peer->ik, PRIM_KEY) != 0)
		return ERR_IDENTITY;
	if (suite == 0 || b->sign.suite != suite)
		return ERR_DOWNGRADE;
	if (!prekey_signed_ok(&b->sign, peer->ik) ||
	    (b->has_kem && !prekey_kem_ok(&b->kem, peer->ik)))
		return ERR_SIGNATURE;
	return b->has_kem == (suite == SUITE_HYBRID) ? 0 : ERR_INVALID;
}

int sessions_begin(struct sessions *s, const struct identity *self, const struct peer *peer,
		   const struct prekey_bundle *b, uint64_t now_ms, struct rand *rand, struct err *e)
{
	int rv = check_bundle(self, peer, b);
	struct session *fresh = rv ? NULL : session_begin(self, peer, b, now_ms, rand);

	if (!fresh)
		return err_set(e, rv ? rv : ERR_INVALID, "prekeys of device %u: %s", peer->device,
			       err_text(rv ? rv : ERR_INVALID));
	add_active(s, fresh);
	return 0;
}

/* ---- opening */

/* What a message can be tried with, and what is to be filled in. */
struct attempt {
	const void *in;
	size_t len;
	uint8_t *out;
	size_t *out_len;
	struct sessions_step *step;
};

static int try_one(const struct session *s, const struct attempt *a)
{
	return ratchet_try(&s->ratchet, s->ad, handshake_ad_len(s->suite), a->in, a->len, a->out,
			   a->out_len, &a->step->ratchet);
}

/* An OMEMOAuthenticatedMessage does not say which session it belongs to.  A chain that
 * we know does; else it may begin one in any of them, and its MAC tells. */
static int try_all(const struct sessions *s, enum suite suite, const struct peer *peer,
		   const struct attempt *a)
{
	struct omemo_sealed sealed;
	struct omemo_message m;
	int rv, worst = ERR_NO_SESSION;
	unsigned i;

	if (omemo_get_sealed(&sealed, a->in, a->len) ||
	    omemo_get_message(&m, sealed.message, sealed.message_len))
		return ERR_FORMAT;
	for (i = 0; i < s->n; i++)
		if (s->list[i]->suite == suite && session_is_with(s->list[i], peer) &&
		    ratchet_knows(&s->list[i]->ratchet, m.dh)) {
			a->step->at = i;
			return try_one(s->list[i], a);
		}
	for (i = 0; i < s->n; i++) {
		if (s->list[i]->suite != suite || !session_is_with(s->list[i], peer))
			continue;
		a->step->at = i;
		rv = try_one(s->list[i], a);
		if (rv == 0 || rv == ERR_FORMAT)
			return rv;
		if (worst != ERR_TOO_LARGE)
			worst = rv;
	}
	return worst;
}

static int answer(enum suite suite, const struct identity *self, const struct keyring *keyring,
		  const struct peer *peer, const struct omemo_exchange *x, uint64_t now_ms,
		  const struct attempt *a)
{
	struct sessions_step *step = a->step;
	int rv;

	if (suite < suite_between(self->suites, peer->suites))
		return ERR_DOWNGRADE;
	/* It was answered, and its session is gone: played again, or very late. */
	if (keyring_seen(keyring, x->ek))
		return ERR_NO_SESSION;
	rv = session_answer(&step->fresh, suite, self, peer, keyring, x, now_ms);
	if (rv)
		return rv;
	memcpy(step->handshake.ek, x->ek, PRIM_KEY);
	step->handshake.suite = (uint8_t)suite;
	step->handshake.spk_id = x->spk_id;
	step->handshake.opk_id = x->pk_id;
	step->handshake.kem_id = x->kem_id;
	return try_one(step->fresh, a);
}

static int try_exchange(const struct sessions *s, enum suite suite, const struct identity *self,
			const struct keyring *keyring, const struct peer *peer, uint64_t now_ms,
			struct attempt *a)
{
	struct omemo_exchange x;
	unsigned i;

	if (omemo_get_exchange(&x, a->in, a->len, suite == SUITE_HYBRID) ||
	    !prim_dh_canonical(x.ek))
		return ERR_FORMAT;
	if (memcmp(x.ik, peer->ik, PRIM_KEY) != 0)
		return ERR_IDENTITY;
	a->in = x.sealed;
	a->len = x.sealed_len;
	for (i = 0; i < s->n; i++) { /* repeated: no new session */
		const struct session *have = s->list[i];

		if (have->suite == suite && !have->initiator && session_is_with(have, peer) &&
		    memcmp(have->ek, x.ek, PRIM_KEY) == 0) {
			a->step->at = i;
			return try_one(have, a);
		}
	}
	return answer(suite, self, keyring, peer, &x, now_ms, a);
}

static const char *reason(int rv)
{
	return rv == ERR_NO_SESSION ? "no session to open it" : err_text(rv);
}

/* The first message so far in its chain that says: no answer for too long. */
static bool wants_heartbeat(const struct ratchet *r, const struct ratchet_step *step)
{
	return step->kept < 0 && step->n >= SESSIONS_HEARTBEAT &&
	       (step->chain < 0 || r->chains[step->chain].n <= SESSIONS_HEARTBEAT);
}

int sessions_try(const struct sessions *s, const struct identity *self,
		 const struct keyring *keyring, const struct peer *peer, enum session_kind kind,
		 const void *in, size_t len, uint64_t now_ms, uint8_t *out, size_t *out_len,
		 struct sessions_step *step, struct err *e)
{
	struct attempt a = { NULL, 0, out, out_len, step };
	enum suite suite = len ? *(const uint8_t *)in : 0;
	const struct session *used;
	int rv;

	memset(step, 0, sizeof *step);
	*out_len = 0;
	if (len) {
		a.in = (const uint8_t *)in + 1;
		a.len = len - 1;
	}
	if (suite == 0)
		rv = ERR_FORMAT;
	else if (suite > SUITE_HYBRID || !(self->suites & 1u << suite))
		rv = ERR_VERSION;
	else if (kind == SESSION_KEY_EXCHANGE)
		rv = try_exchange(s, suite, self, keyring, peer, now_ms, &a);
	else if (kind == SESSION_MESSAGE)
		rv = try_all(s, suite, peer, &a);
	else
		rv = ERR_FORMAT;
	if (rv) {
		sessions_drop(step);
		return err_set(e, rv, "message of device %u: %s", peer->device, reason(rv));
	}
	used = step->fresh ? step->fresh : s->list[step->at];
	step->heartbeat = wants_heartbeat(&used->ratchet, &step->ratchet);
	return 0;
}

bool sessions_take(struct sessions *s, struct keyring *keyring, struct sessions_step *step)
{
	bool fresh = step->fresh != NULL;

	if (fresh) {
		add_active(s, step->fresh);
		keyring_use(keyring, &step->handshake);
	} else {
		make_active(s, step->at);
	}
	ratchet_take(&s->list[0]->ratchet, &step->ratchet);
	if (!s->list[0]->answered) {
		s->list[0]->answered = true;
		prim_wipe(s->list[0]->kem_ct, PRIM_KEM_CT);
	}
	step->fresh = NULL;
	return fresh;
}

void sessions_drop(struct sessions_step *step)
{
	session_free(step->fresh);
	prim_wipe(step, sizeof *step);
}

/* ---- the row */

enum { VERSION = 1 };

void sessions_encode(const struct sessions *s, struct buf *out)
{
	size_t room = 2;
	unsigned i;

	for (i = 0; i < s->n; i++)
		room += session_size_max(s->list[i]);
	buf_reserve(out, room); /* growing would leave copies of secrets behind */
	buf_u8(out, VERSION);
	buf_u8(out, (uint8_t)s->n);
	for (i = 0; i < s->n; i++)
		session_encode(s->list[i], out);
}

int sessions_decode(struct sessions *s, const void *in, size_t len, struct err *e)
{
	struct cursor c = cursor_of(in, len);
	uint8_t version = cursor_u8(&c);
	unsigned n = cursor_u8(&c);

	sessions_init(s);
	if (!c.bad && version != VERSION)
		return err_set(e, ERR_VERSION, "row of sessions of version %u", version);
	if (n > 1 + SESSIONS_ARCHIVED)
		c.bad = true;
	for (; n > 0 && !c.bad; n--) {
		struct session *one = session_decode(&c);

		if (one)
			s->list[s->n++] = one;
		else
			c.bad = true;
	}
	if (cursor_done(&c))
		return 0;
	sessions_release(s);
	return err_set(e, ERR_FORMAT, "damaged row of sessions");
}
