/* What a stolen core image would show: after a talk, with all objects released, none of
 * the secrets that were drawn or derived is left on the heap or in static memory.  The
 * stack is left out: what libraries drop there lives till the next calls. */
#include "base/assert.h"
#include "client/e2ee/envelope.h"

#include <fcntl.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* after the four headers that it needs */
#include <cmocka.h>

enum { SECRETS_MAX = 4096, PART = 16, CHUNK = 1 << 16 };
#define NOW 1800000000000ull
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
#define SANITIZER true
#else
#define SANITIZER false
#endif
#define MASK 0xa5 /* the list must not be what is found */

static uint8_t secrets[SECRETS_MAX][PART];
static const char *names[SECRETS_MAX];
static unsigned n_secrets;
static uint8_t first_two[1 << 13]; /* a bit for each beginning of a secret */

static void remember(const char *name, const uint8_t *p)
{
	unsigned i, begin = p[0] | (unsigned)p[1] << 8;

	if (prim_is_zero(p, PART))
		return;
	AN(n_secrets < SECRETS_MAX);
	for (i = 0; i < PART; i++)
		secrets[n_secrets][i] = p[i] ^ MASK;
	names[n_secrets++] = name;
	first_two[begin / 8] |= (uint8_t)(1u << begin % 8);
}

/* ---- dice that remember what they gave */

static struct rand seeded;

static void fill(struct rand *r, void *p, size_t n)
{
	(void)r;
	rand_fill(&seeded, p, n);
	if (n >= PART)
		remember("drawn", p);
}

static struct rand dice = { .fill = fill };

/* ---- a talk, with rows as a store has them */

struct device {
	struct device_identity self;
	struct keyring keyring;
	struct remote_device peer;
	struct buf row; /* sessions with the other one */
};

static void device_make(struct device *d, uint32_t number)
{
	static const struct keyring_counts none;

	memset(d, 0, sizeof *d);
	identity_generate(&d->self, SUITES_ALL, &dice);
	remember("identity for DH", d->self.dh_sk);
	d->peer.account = d->self.account = number;
	d->peer.device = d->self.device = number;
	d->peer.suites = SUITES_ALL;
	memcpy(d->peer.ik, d->self.ik.public, PRIM_KEY);
	keyring_init(&d->keyring);
	keyring_maintain(&d->keyring, SUITES_ALL, &none, NOW, &dice);
}

static void load(struct session_set *s, const struct device *d)
{
	session_set_init(s);
	if (d->row.len)
		AZ(session_set_decode(s, d->row.data, d->row.len, NULL));
}

static void store(struct session_set *s, struct device *d)
{
	const struct ratchet *r = &s->list[0]->ratchet;

	remember("root key", r->root_key);
	remember("sending chain", r->send_chain_key);
	if (r->n_chains)
		remember("receiving chain", r->chains[0].key);
	if (r->n_skipped)
		remember("key of a late message", r->skipped[0].key);
	prim_wipe_buf(&d->row);
	session_set_encode(s, &d->row);
	session_set_release(s);
}

static void begin(struct device *by, struct device *with)
{
	struct prekeys keys;
	struct prekey_bundle b = {
		.device = with->self.device, .list_epoch = 1, .has_one_time = true, .has_kem = true
	};
	struct session_set s;

	keyring_prepare_upload(&with->keyring, &with->self, &keys);
	memcpy(b.identity, with->self.ik.public, PRIM_KEY);
	b.signed_key = keys.signed_keys[1];
	b.one_time = keys.one_time[0];
	b.kem = keys.kem[0];
	load(&s, by);
	AZ(session_set_initiate(&s, &by->self, &with->peer, &b, NOW, &dice, NULL));
	store(&s, by);
}

static void pass(struct device *from, struct device *to, bool arrives)
{
	static const char text[] = "a text that nobody else may ever see";
	struct session_set s;
	struct envelope_recipient one = { &to->peer, &s, 0, BUF_INIT };
	struct envelope_plaintext opened;
	struct buf body = BUF_INIT;
	unsigned failed;

	load(&s, from);
	AZ(envelope_encrypt(&from->self, &one, 1, text, sizeof text, NOW, &dice, &body, &failed,
			    NULL));
	store(&s, from);
	if (arrives) {
		load(&s, to);
		AZ(envelope_decrypt(&to->self, &to->keyring, &from->peer, &s, one.kind,
				    one.key.data, one.key.len, body.data, body.len, NOW, &opened,
				    NULL));
		store(&s, to);
		prim_wipe_buf(&opened.content);
	}
	buf_release(&one.key);
	buf_release(&body);
}

static void talk(void)
{
	struct device ann, bob;
	unsigned i;

	device_make(&ann, 1);
	device_make(&bob, 2);
	begin(&ann, &bob);
	for (i = 0; i < 4; i++) {
		pass(&ann, &bob, i != 1);
		pass(&ann, &bob, true);
		pass(&bob, &ann, true);
	}
	begin(&ann, &bob);
	pass(&ann, &bob, true);
	AN(keyring_delete_used(&bob.keyring));
	prim_wipe_buf(&ann.row);
	prim_wipe_buf(&bob.row);
	keyring_release(&ann.keyring);
	keyring_release(&bob.keyring);
	identity_release(&ann.self);
	identity_release(&bob.self);
}

/* ---- the image ------------------------------------------------------------------------------ */

static const char *found_at(const uint8_t *p)
{
	unsigned begin = p[0] | (unsigned)p[1] << 8, i, k;

	if (!(first_two[begin / 8] & 1u << begin % 8))
		return NULL;
	for (i = 0; i < n_secrets; i++) {
		for (k = 0; k < PART && (p[k] ^ MASK) == secrets[i][k]; k++)
			;
		if (k == PART)
			return names[i];
	}
	return NULL;
}

/* Read through the kernel, piece by piece, into a buffer that is not looked at. */
static unsigned search(int mem, uintptr_t from, uintptr_t to, const char *what)
{
	static uint8_t piece[CHUNK + PART];
	unsigned found = 0;
	ssize_t n;

	for (; from < to; from += CHUNK) {
		size_t want = to - from < sizeof piece ? to - from : sizeof piece, i;

		if (from < (uintptr_t)piece + sizeof piece && from + want > (uintptr_t)piece)
			continue;
		n = pread(mem, piece, want, (off_t)from);
		for (i = 0; n >= PART && i <= (size_t)n - PART; i++) {
			const char *name = found_at(piece + i);

			if (name && found++ < 10)
				print_message("%s at %#" PRIxPTR " in %s\n", name, from + i, what);
		}
	}
	prim_wipe(piece, sizeof piece);
	return found;
}

static unsigned search_image(void)
{
	FILE *maps = fopen("/proc/self/maps", "r");
	int mem = open("/proc/self/mem", O_RDONLY);
	char line[512], flags[5];
	uintptr_t from, to;
	unsigned found = 0;

	AN(maps && mem >= 0);
	while (fgets(line, sizeof line, maps))
		if (sscanf(line, "%" SCNxPTR "-%" SCNxPTR " %4s", &from, &to, flags) == 3 &&
		    flags[1] == 'w' && !strstr(line, "[stack]"))
			found += search(mem, from, to, line);
	fclose(maps);
	close(mem);
	return found;
}

static void nothing_is_left(void **state)
{
	uint8_t *secret;

	(void)state;
	if (SANITIZER) {
		print_message("a sanitizer's own memory is too large to be searched\n");
		skip();
	}
	rand_seeded(&seeded, 8);
	talk();
	assert_true(n_secrets > 300);
	assert_int_equal(search_image(), 0);
	/* And what is there is found. */
	secret = malloc(64);
	assert_non_null(secret);
	rand_fill(&dice, secret, 64);
	assert_int_equal(search_image(), 1);
	free(secret);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(nothing_is_left),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
