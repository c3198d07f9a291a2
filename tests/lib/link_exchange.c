/* See link_exchange.h. */
#include "tests/lib/link_exchange.h"
#include "base/assert.h"

static void list_device(struct devlist *l, const struct sign_key *ik, struct rand *r)
{
	struct devlist_device *d = &l->devices[l->n++];
	struct sign_key auth;

	sign_key_generate(&auth, r);
	*d = (struct devlist_device){ .device = l->n,
				      .flags = l->n == 1 ? DEVLIST_PRIMARY : 0,
				      .suites = { 2 },
				      .has_state_key = true };
	memcpy(d->identity, ik->public, sizeof d->identity);
	memcpy(d->auth, auth.public, sizeof d->auth);
	devlist_prove(d->proof, l->account, l->aik, d->auth, ik);
}

void link_exchange_init(struct link_exchange *x, struct rand *r)
{
	static const uint8_t device_secret[PRIM_KEY] = { 7 };
	struct devlist *l = &x->grant.list;
	struct sign_key primary_ik;

	*x = (struct link_exchange){ .device.code.name = "Laptop",
				     .primary.offer.name = "Zo\xc3\xab" };
	sign_key_generate(&x->aik, r);
	sign_key_generate(&x->ik, r);
	sign_key_generate(&primary_ik, r);
	*l = (struct devlist){ .account = 0x4f0c9a1be2d37715, .epoch = 2, .previous = { 1 } };
	memcpy(l->aik, x->aik.public, sizeof l->aik);
	list_device(l, &primary_ik, r);
	list_device(l, &x->ik, r);
	devlist_sign(l, &x->aik);
	rand_fill(r, x->grant.wrapping_key, PRIM_KEY);
	x->grant.key_log_len = 3; /* the exchange does not interpret it */
	memcpy(x->grant.key_log, "log", 3);

	memcpy(x->device.request.ik, l->devices[1].identity, PRIM_KEY);
	memcpy(x->device.request.auth, l->devices[1].auth, PRIM_KEY);
	linking_start(&x->device, x->seed, r);
	rand_fill(r, x->device.code.id, LINKING_ID);

	x->primary.request = x->device.request;
	x->primary.code = x->device.code;
	x->primary.offer.account = l->account;
	memcpy(x->primary.offer.aik, l->aik, sizeof l->aik);
	AZ(linking_connect(&x->primary, device_secret));
}
