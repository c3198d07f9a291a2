/* Checks that secrets are wiped from memory. The test records the random and derived keys of a
 * conversation, releases all objects, and then searches the heap and static memory for those keys.
 * The stack is excluded, because libraries leave data there until later calls overwrite it. */
#include "base/assert.h"
#include "client/e2ee/pairwise/envelope.h"

#include <fcntl.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { SECRETS_MAX = 4096, PREFIX_LEN = 16, CHUNK = 1 << 16 };
#define NOW 1800000000000ull
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
#define SANITIZER true
#else
#define SANITIZER false
#endif
#define MASK 0xa5 /* recorded secrets are masked so that the search does not find the record */

static uint8_t secrets[SECRETS_MAX][PREFIX_LEN];
static const char *names[SECRETS_MAX];
static unsigned n_secrets;
static uint8_t prefix_bitmap[1 << 13]; /* bitmap of the secrets' first two bytes */

static void record_secret(const char *name, const uint8_t *p)
{
	unsigned i, prefix = p[0] | (unsigned)p[1] << 8;

	if (prim_is_zero(p, PREFIX_LEN))
		return;
	AN(n_secrets < SECRETS_MAX);
	for (i = 0; i < PREFIX_LEN; i++)
		secrets[n_secrets][i] = p[i] ^ MASK;
	names[n_secrets++] = name;
	prefix_bitmap[prefix / 8] |= (uint8_t)(1u << prefix % 8);
}

/* ---- a random generator that records its output as secrets */

static struct rand seeded;

static void fill(struct rand *r, void *p, size_t n)
{
	(void)r;
	rand_fill(&seeded, p, n);
	if (n >= PREFIX_LEN)
		record_secret("random bytes", p);
}

static struct rand recording_rng = { .fill = fill };

/* ---- a conversation that stores and reloads the sessions for each message */

struct device {
	struct device_identity self;
	struct keyring keyring;
	struct remote_device peer;
	struct buf row; /* serialized sessions with the other device */
};

static void device_init(struct device *d, uint32_t number)
{
	static const struct keyring_counts none;

	memset(d, 0, sizeof *d);
	identity_generate(&d->self, SUITES_ALL, &recording_rng);
	record_secret("identity for DH", d->self.dh_sk);
	d->peer.account = d->self.account = number;
	d->peer.device = d->self.device = number;
	d->peer.suites = SUITES_ALL;
	memcpy(d->peer.ik, d->self.ik.public, PRIM_KEY);
	keyring_init(&d->keyring);
	keyring_maintain(&d->keyring, SUITES_ALL, &none, NOW, &recording_rng);
}

static void load_sessions(struct session_set *s, const struct device *d)
{
	session_set_init(s);
	if (d->row.len)
		AZ(session_set_decode(s, d->row.data, d->row.len, NULL));
}

static void store_sessions(struct session_set *s, struct device *d)
{
	const struct ratchet *r = &s->list[0]->ratchet;

	record_secret("root key", r->root_key);
	record_secret("sending chain", r->send_chain_key);
	if (r->n_chains)
		record_secret("receiving chain", r->chains[0].key);
	if (r->n_skipped)
		record_secret("skipped message key", r->skipped[0].key);
	prim_wipe_buf(&d->row);
	session_set_encode(s, &d->row);
	session_set_release(s);
}

static void start_session(struct device *initiator, struct device *responder)
{
	struct prekeys keys;
	struct prekey_bundle b = { .device = responder->self.device,
				   .list_epoch = 1,
				   .has_one_time = true,
				   .has_kem = true };
	struct session_set s;

	keyring_prepare_upload(&responder->keyring, &responder->self, &keys);
	memcpy(b.identity, responder->self.ik.public, PRIM_KEY);
	b.signed_key = keys.signed_keys[1];
	b.one_time = keys.one_time[0];
	b.kem = keys.kem[0];
	load_sessions(&s, initiator);
	AZ(session_set_initiate(&s, &initiator->self, &responder->peer, &b, NOW, &recording_rng,
				NULL));
	store_sessions(&s, initiator);
}

static void send_message(struct device *from, struct device *to, bool arrives)
{
	static const char text[] = "a confidential plaintext for testing";
	struct session_set s;
	struct envelope_recipient recipient = { &to->peer, &s, 0, BUF_INIT, false };
	struct envelope_plaintext plaintext;
	struct buf body = BUF_INIT;
	unsigned failed;

	load_sessions(&s, from);
	AZ(envelope_encrypt(&from->self, &recipient, 1, text, sizeof text, NOW, &recording_rng,
			    &body, &failed, NULL));
	store_sessions(&s, from);
	if (arrives) {
		load_sessions(&s, to);
		AZ(envelope_decrypt(&to->self, &to->keyring, &from->peer, &s, recipient.kind,
				    recipient.key.data, recipient.key.len, body.data, body.len, NOW,
				    &plaintext, NULL));
		store_sessions(&s, to);
		prim_wipe_buf(&plaintext.content);
	}
	buf_release(&recipient.key);
	buf_release(&body);
}

static void run_conversation(void)
{
	struct device ann, bob;
	unsigned i;

	device_init(&ann, 1);
	device_init(&bob, 2);
	start_session(&ann, &bob);
	for (i = 0; i < 4; i++) {
		send_message(&ann, &bob, i != 1);
		send_message(&ann, &bob, true);
		send_message(&bob, &ann, true);
	}
	start_session(&ann, &bob);
	send_message(&ann, &bob, true);
	AN(keyring_delete_used(&bob.keyring));
	prim_wipe_buf(&ann.row);
	prim_wipe_buf(&bob.row);
	keyring_release(&ann.keyring);
	keyring_release(&bob.keyring);
	identity_release(&ann.self);
	identity_release(&bob.self);
}

/* ---- searching the process memory ---------------------------------------------------------- */

static const char *secret_name_at(const uint8_t *p)
{
	unsigned prefix = p[0] | (unsigned)p[1] << 8, i, k;

	if (!(prefix_bitmap[prefix / 8] & 1u << prefix % 8))
		return NULL;
	for (i = 0; i < n_secrets; i++) {
		for (k = 0; k < PREFIX_LEN && (p[k] ^ MASK) == secrets[i][k]; k++)
			;
		if (k == PREFIX_LEN)
			return names[i];
	}
	return NULL;
}

/* Counts the secrets in an address range. Reads it through /proc/self/mem in chunks, and skips the
 * chunks that overlap the read buffer itself. */
static unsigned search_range(int mem, uintptr_t from, uintptr_t to, const char *mapping)
{
	static uint8_t chunk[CHUNK + PREFIX_LEN];
	unsigned found = 0;
	ssize_t n;

	for (; from < to; from += CHUNK) {
		size_t want = to - from < sizeof chunk ? to - from : sizeof chunk, i;

		if (from < (uintptr_t)chunk + sizeof chunk && from + want > (uintptr_t)chunk)
			continue;
		n = pread(mem, chunk, want, (off_t)from);
		for (i = 0; n >= PREFIX_LEN && i <= (size_t)n - PREFIX_LEN; i++) {
			const char *name = secret_name_at(chunk + i);

			if (name && found++ < 10)
				print_message("%s at %#" PRIxPTR " in %s\n", name, from + i,
					      mapping);
		}
	}
	prim_wipe(chunk, sizeof chunk);
	return found;
}

static unsigned search_process_memory(void)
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
			found += search_range(mem, from, to, line);
	fclose(maps);
	close(mem);
	return found;
}

static void no_secret_remains_in_memory(void **state)
{
	uint8_t *secret;

	(void)state;
	if (SANITIZER) {
		print_message("skipped: sanitizer shadow memory is too large to search\n");
		skip();
	}
	rand_seeded(&seeded, 8);
	run_conversation();
	assert_true(n_secrets > 300);
	assert_int_equal(search_process_memory(), 0);
	/* Positive control: a secret that was not wiped is found. */
	secret = malloc(64);
	assert_non_null(secret);
	rand_fill(&recording_rng, secret, 64);
	assert_int_equal(search_process_memory(), 1);
	free(secret);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_secret_remains_in_memory),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
