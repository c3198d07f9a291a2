/* Fuzzes signed device lists. An accepted list must re-encode to the same bytes. It is then
 * signed again with a fixed test key, so that the fuzzer reaches the code behind the signature
 * check, and is compared with a synthetic predecessor. */
#include "base/assert.h"
#include "base/proto/devlist.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t seed[SIGN_SEED_LEN] = { 1 };
	struct devlist l, old;
	struct buf out = BUF_INIT;
	struct sign_key k;
	struct err e = { 0 };
	int rv = devlist_decode(&l, data, size, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && l.n == 0));
	if (rv)
		return 0;
	devlist_encode(&out, &l);
	AN(out.len == size && memcmp(out.data, data, size) == 0);
	AN(l.n >= 1 && l.n <= DEVLIST_DEVICES_MAX && out.len <= DEVLIST_BYTES_MAX);
	AN(devlist_device(&l, l.devices[0].device) == &l.devices[0]);
	AN(devlist_compare(&l, &l) == DEVLIST_SAME);

	sign_key_from_seed(&k, seed);
	memcpy(l.aik, k.public, sizeof l.aik);
	memcpy(l.devices[0].identity, k.public, sizeof k.public);
	devlist_prove(l.devices[0].proof, l.account, l.aik, l.devices[0].auth, &k);
	devlist_sign(&l, &k);
	rv = devlist_verify(&l, &e);
	AN(rv == 0 || rv == ERR_SIGNATURE);
	old = l;
	old.epoch--;
	memcpy(old.hash, l.previous, sizeof old.hash);
	AN(devlist_compare(&old, &l) == (l.has_succession ? DEVLIST_FOREIGN : DEVLIST_NEXT));
	AN(devlist_compare(&l, &old) == DEVLIST_OLDER);
	buf_release(&out);
	return 0;
}
