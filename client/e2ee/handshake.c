#include "client/e2ee/handshake.h"

/* What goes into the KDF, in order. */
struct input {
	uint8_t bytes[6 * PRIM_KEY]; /* FF * 32, four DH results, a KEM secret */
	size_t len;
	int failed;
};

static void input_begin(struct input *in)
{
	memset(in, 0, sizeof *in);
	memset(in->bytes, 0xff, PRIM_KEY);
	in->len = PRIM_KEY;
}

static void input_dh(struct input *in, const uint8_t *sk, const uint8_t *pk)
{
	if (prim_dh(in->bytes + in->len, sk, pk))
		in->failed = ERR_INVALID;
	in->len += PRIM_KEY;
}

/* Wipes the input. */
static int derive(struct handshake *h, enum suite suite, struct input *in)
{
	int failed = in->failed;

	if (failed)
		handshake_release(h);
	else
		prim_derive(h->secret, PRIM_KEY, in->bytes, in->len,
			    suite == SUITE_HYBRID ? "Quipu_CURVE25519_SHA-256_ML-KEM-768" :
						    "OMEMO X3DH");
	prim_wipe(in, sizeof *in);
	return failed;
}

struct end {
	const uint8_t *ik;
	uint64_t account;
	uint32_t device;
};

static uint8_t *put_end(uint8_t *p, const struct end *end)
{
	memcpy(p, end->ik, PRIM_KEY);
	put_be64(p + PRIM_KEY, end->account);
	put_be32(p + PRIM_KEY + 8, end->device);
	return p + PRIM_KEY + 12;
}

static void write_ad(struct handshake *h, enum suite suite, const struct end *initiator,
		     const struct end *responder, const uint8_t *kem)
{
	uint8_t *p = h->ad;

	if (suite == SUITE_CLASSIC) {
		memcpy(p, initiator->ik, PRIM_KEY);
		memcpy(p + PRIM_KEY, responder->ik, PRIM_KEY);
		return;
	}
	*p++ = SUITE_HYBRID;
	p = put_end(p, initiator);
	p = put_end(p, responder);
	sha256(kem, PRIM_KEM_PK, p);
}

static struct end self_end(const struct identity *self)
{
	return (struct end){ self->ik.public, self->account, self->device };
}

static struct end peer_end(const struct peer *peer)
{
	return (struct end){ peer->ik, peer->account, peer->device };
}

int handshake_start(struct handshake *h, enum suite suite, const struct identity *self,
		    const struct peer *peer, const struct handshake_public *keys, struct rand *rand)
{
	struct end a = self_end(self), b = peer_end(peer);
	uint8_t ek_sk[PRIM_KEY], ik_b[PRIM_KEY];
	struct input in;

	memset(h, 0, sizeof *h);
	if (!keys->spk || (suite == SUITE_HYBRID ? !keys->kem : !keys->opk) ||
	    prim_dh_from_sign_pk(ik_b, peer->ik))
		return ERR_INVALID;
	prim_dh_keypair(h->ek, ek_sk, rand);
	input_begin(&in);
	input_dh(&in, self->dh_sk, keys->spk);
	input_dh(&in, ek_sk, ik_b);
	input_dh(&in, ek_sk, keys->spk);
	if (keys->opk)
		input_dh(&in, ek_sk, keys->opk);
	if (suite == SUITE_HYBRID) {
		if (prim_kem_enc(h->kem_ct, in.bytes + in.len, keys->kem, PRIM_KEM_PK, rand))
			in.failed = ERR_INVALID;
		in.len += PRIM_KEY;
	}
	prim_wipe(ek_sk, sizeof ek_sk);
	write_ad(h, suite, &a, &b, keys->kem);
	return derive(h, suite, &in);
}

int handshake_answer(struct handshake *h, enum suite suite, const struct identity *self,
		     const struct peer *peer, const struct handshake_secret *keys)
{
	struct end a = peer_end(peer), b = self_end(self);
	uint8_t ik_a[PRIM_KEY], kem[PRIM_KEM_PK], kem_sk[PRIM_KEM_SK];
	struct input in;

	memset(h, 0, sizeof *h);
	/* EK is looked at before anything is computed with a secret. */
	if (!prim_dh_canonical(keys->ek) || !keys->spk ||
	    (suite == SUITE_HYBRID ? !keys->kem_seed || !keys->kem_ct : !keys->opk) ||
	    prim_dh_from_sign_pk(ik_a, peer->ik))
		return ERR_INVALID;
	memcpy(h->ek, keys->ek, PRIM_KEY);
	input_begin(&in);
	input_dh(&in, keys->spk, ik_a);
	input_dh(&in, self->dh_sk, keys->ek);
	input_dh(&in, keys->spk, keys->ek);
	if (keys->opk)
		input_dh(&in, keys->opk, keys->ek);
	if (suite == SUITE_HYBRID) {
		prim_kem_from_seed(kem, kem_sk, keys->kem_seed);
		prim_wipe(kem_sk, sizeof kem_sk);
		if (prim_kem_dec(in.bytes + in.len, keys->kem_ct, PRIM_KEM_CT, keys->kem_seed))
			in.failed = ERR_INVALID;
		in.len += PRIM_KEY;
	}
	write_ad(h, suite, &a, &b, kem);
	return derive(h, suite, &in);
}

void handshake_release(struct handshake *h)
{
	prim_wipe(h, sizeof *h);
}
