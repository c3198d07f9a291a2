/* Tests libquipu under WebAssembly: the replacements for OpenSSL, the device database, and a core
 * without a network that queues messages. run.mjs calls it with "write", and then with "read". */
#include "base/assert.h"
#include "client/api/modules.h"
#include "client/runtime/runtime.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#define ALICE 0xa11ce
#define BOB 0xb0b
#define MESSAGES 200

static void assert_bytes(const uint8_t *p, const char *hex)
{
	char byte[3];

	for (; *hex; hex += 2) {
		snprintf(byte, sizeof byte, "%02x", *p++);
		AZ(memcmp(byte, hex, 2));
	}
}

/* The examples of FIPS 180-4 and FIPS 197, appendix C.3. */
static void check_primitives(void)
{
	uint8_t key[32], iv[16] = { 0 }, plain[40], cipher[48], out[48];
	size_t n;

	sha256("abc", 3, out);
	assert_bytes(out, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
	sha1_parts(&(struct hash_part){ "abc", 3 }, 1, out);
	assert_bytes(out, "a9993e364706816aba3e25717850c26c9cd0d89d");
	for (size_t i = 0; i < sizeof key; i++)
		key[i] = (uint8_t)i;
	for (size_t i = 0; i < sizeof plain; i++)
		plain[i] = (uint8_t)(0x11 * i);
	for (size_t len = 0; len <= sizeof plain; len++) {
		prim_cbc_encrypt(cipher, key, iv, plain, len);
		AZ(prim_cbc_decrypt(out, &n, key, iv, cipher, prim_cbc_len(len)));
		AN(n == len && memcmp(out, plain, len) == 0);
	}
	assert_bytes(cipher, "8ea2b7ca516745bfeafc49904b496089");
	AN(prim_cbc_decrypt(out, &n, key, iv, cipher, 16) == ERR_FORMAT);
}

/* ---- A host with one instance and no network --------------------------------------------- */

static void do_nothing(struct runtime_host *h)
{
	(void)h;
}

static const struct runtime_host_ops host_ops = { .wake = do_nothing };

/* ---- The two phases ---------------------------------------------------------------------- */

static struct quipu_error error;

static void check(int rv)
{
	if (rv)
		fprintf(stderr, "%s\n", error.message);
	AZ(rv);
}

static void queue_messages(struct quipu *q)
{
	struct device_identity identity;
	const struct runtime_new_device device = {
		.account = ALICE, .device = 1, .name = "alice", .token = "t", .identity = &identity
	};
	struct quipu_sent sent;
	struct stat log;
	char text[32];

	identity_generate(&identity, SUITES_OFFERED, q->rand);
	check(runtime_enter(q, RUNTIME_DEVICE, &error));
	check(runtime_leave(q, runtime_install_device(q, &device, &error), &error));
	for (unsigned i = 1; i <= MESSAGES; i++) {
		snprintf(text, sizeof text, "Grüße %u", i);
		check(quipu_send(q, BOB, &(struct quipu_draft){ .text = text }, &sent, &error));
	}
	runtime_run(q);
	AN(stat("/data/device.db-wal", &log) == 0 && log.st_size > 0);
}

static void read_messages(struct quipu *q)
{
	const struct quipu_query query = { .conversation = BOB, .search = "GRÜSSE 137" };
	struct quipu_page *page;
	struct stat log;

	AN(q->account == ALICE && quipu_pending_count(q) == MESSAGES);
	check(quipu_get_messages(q, &query, &page, &error));
	AN(page->n == 1 && strcmp(page->items[0].text, "Grüße 137") == 0);
	quipu_free(page);
	/* Taking the device loads the keys that the first phase stored. */
	check(runtime_enter(q, RUNTIME_DEVICE | RUNTIME_ACTIVE, &error));
	AN(sessions_identity(q->sessions)->account == ALICE);
	check(runtime_leave(q, QUIPU_OK, &error));
	db_scrub(q->db);
	AN(stat("/data/device.db-wal", &log) == 0 && log.st_size == 0);
	runtime_close(q);
}

int main(int argc, char **argv)
{
	static const struct quipu_options options;
	static struct runtime_host host = { &host_ops };
	struct runtime_config config = { .modules = api_modules,
					 .host = &host,
					 .options = &options,
					 .clock = &clock_real,
					 .rand = &rand_real,
					 .message_mode = true };
	struct rand seeded;
	struct quipu *q;

	AN(argc == 2);
	check_primitives();
	rand_seeded(&seeded, 1); /* both phases need the same master key */
	config.vault = vault_new(&seeded);
	AZ(db_open(&config.db, "/data/device.db", config.vault, &rand_real, NULL));
	check(runtime_open(&q, &config, &error));
	if (strcmp(argv[1], "write") == 0) {
		queue_messages(q);
	} else {
		read_messages(q);
		db_close(config.db);
	}
	return 0;
}
