/* X3DH key agreement, optionally combined with ML-KEM-768. See handshake.h. */
#include "client/e2ee/pairwise/handshake.h"

/* The concatenated input key material of the KDF. */
struct kdf_input {
	uint8_t bytes[6 * PRIM_KEY]; /* 0xFF prefix, four DH outputs, KEM secret */
	size_t len;
	int failed;
};

static void kdf_input_init(struct kdf_input *in)
{
	memset(in, 0, sizeof *in);
	memset(in->bytes, 0xff, PRIM_KEY);
	in->len = PRIM_KEY;
}

static void kdf_input_add_dh(struct kdf_input *in, const uint8_t *sk, const uint8_t *pk)
{
	if (prim_dh(in->bytes + in->len, sk, pk))
		in->failed = ERR_INVALID;
	in->len += PRIM_KEY;
}

/* Derives the shared secret and wipes the input. */
static int derive_secret(struct handshake *h, enum suite suite, struct kdf_input *in)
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

struct party {
	const uint8_t *ik;
	uint64_t account;
	uint32_t device;
};

static uint8_t *put_party(uint8_t *p, const struct party *party)
{
	memcpy(p, party->ik, PRIM_KEY);
	put_be64(p + PRIM_KEY, party->account);
	put_be32(p + PRIM_KEY + 8, party->device);
	return p + PRIM_KEY + 12;
}

static void write_ad(struct handshake *h, enum suite suite, const struct party *initiator,
		     const struct party *responder, const uint8_t *kem)
{
	uint8_t *p = h->ad;

	if (suite == SUITE_CLASSIC) {
		memcpy(p, initiator->ik, PRIM_KEY);
		memcpy(p + PRIM_KEY, responder->ik, PRIM_KEY);
		return;
	}
	*p++ = SUITE_HYBRID;
	p = put_party(p, initiator);
	p = put_party(p, responder);
	sha256(kem, PRIM_KEM_PK, p);
}

static struct party local_party(const struct device_identity *self)
{
	return (struct party){ self->ik.public, self->account, self->device };
}

static struct party remote_party(const struct remote_device *peer)
{
	return (struct party){ peer->ik, peer->account, peer->device };
}

int handshake_initiate(struct handshake *h, enum suite suite, const struct device_identity *self,
		       const struct remote_device *peer, const struct handshake_public *keys,
		       struct rand *rand)
{
	struct party a = local_party(self), b = remote_party(peer);
	uint8_t ek_sk[PRIM_KEY], ik_b[PRIM_KEY];
	struct kdf_input in;

	memset(h, 0, sizeof *h);
	if (!keys->spk || (suite == SUITE_HYBRID ? !keys->kem : !keys->opk) ||
	    prim_dh_from_sign_pk(ik_b, peer->ik))
		return ERR_INVALID;
	prim_dh_keypair(h->ek, ek_sk, rand);
	kdf_input_init(&in);
	kdf_input_add_dh(&in, self->dh_sk, keys->spk);
	kdf_input_add_dh(&in, ek_sk, ik_b);
	kdf_input_add_dh(&in, ek_sk, keys->spk);
	if (keys->opk)
		kdf_input_add_dh(&in, ek_sk, keys->opk);
	if (suite == SUITE_HYBRID) {
		if (prim_kem_encaps(h->kem_ct, in.bytes + in.len, keys->kem, PRIM_KEM_PK, rand))
			in.failed = ERR_INVALID;
		in.len += PRIM_KEY;
	}
	prim_wipe(ek_sk, sizeof ek_sk);
	write_ad(h, suite, &a, &b, keys->kem);
	return derive_secret(h, suite, &in);
}

int handshake_respond(struct handshake *h, enum suite suite, const struct device_identity *self,
		      const struct remote_device *peer, const struct handshake_secret *keys)
{
	struct party a = remote_party(peer), b = local_party(self);
	uint8_t ik_a[PRIM_KEY], kem[PRIM_KEM_PK], kem_sk[PRIM_KEM_SK];
	struct kdf_input in;

	memset(h, 0, sizeof *h);
	/* Validate EK before using it with any private key. */
	if (!prim_dh_canonical(keys->ek) || !keys->spk ||
	    (suite == SUITE_HYBRID ? !keys->kem_seed || !keys->kem_ct : !keys->opk) ||
	    prim_dh_from_sign_pk(ik_a, peer->ik))
		return ERR_INVALID;
	memcpy(h->ek, keys->ek, PRIM_KEY);
	kdf_input_init(&in);
	kdf_input_add_dh(&in, keys->spk, ik_a);
	kdf_input_add_dh(&in, self->dh_sk, keys->ek);
	kdf_input_add_dh(&in, keys->spk, keys->ek);
	if (keys->opk)
		kdf_input_add_dh(&in, keys->opk, keys->ek);
	if (suite == SUITE_HYBRID) {
		prim_kem_from_seed(kem, kem_sk, keys->kem_seed);
		prim_wipe(kem_sk, sizeof kem_sk);
		if (prim_kem_decaps(in.bytes + in.len, keys->kem_ct, PRIM_KEM_CT, keys->kem_seed))
			in.failed = ERR_INVALID;
		in.len += PRIM_KEY;
	}
	write_ad(h, suite, &a, &b, kem);
	return derive_secret(h, suite, &in);
}

void handshake_release(struct handshake *h)
{
	prim_wipe(h, sizeof *h);
}
