/* Loads a message corpus from a file, or generates a synthetic one. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/map.h"
#include "base/rand.h"
#include "client/store/store.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/distributions.h"
#include "tests/harness/common/traffic.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zlib.h>

#define N_MESSAGES 55835 /* generated if there is no corpus file */
#define LINE_BYTES_MAX 65536
#define COLUMNS 5

static void add_message(struct traffic *t, uint32_t from, uint32_t to, size_t at)
{
	if ((t->n & (t->n - 1)) == 0)
		t->messages = xrealloc(t->messages,
				       (t->n ? 2 * (size_t)t->n : 1) * sizeof *t->messages);
	t->messages[t->n++] = (struct corpus_message){
		.from = from, .to = to, .offset = (uint32_t)at, .len = (uint32_t)(t->bytes.len - at)
	};
}

/* Assigns sequence numbers and links each sender's messages. Call after adding all messages. */
static void link_messages(struct traffic *t)
{
	uint32_t *last = xcalloc(t->n_users, sizeof *last), i;
	struct map pairs;

	map_init(&pairs);
	t->first = xcalloc(t->n_users, sizeof *t->first);
	t->expected = xcalloc(t->n_users, sizeof *t->expected);
	for (i = 0; i < t->n; i++) {
		struct corpus_message *text = &t->messages[i], *prev;
		uint64_t pair = ((uint64_t)text->from << 32 | text->to) + 1;

		text->seq = 1;
		if (last[text->from]) {
			prev = &t->messages[last[text->from] - 1];
			prev->next = i + 1;
			text->seq = prev->seq + 1;
		} else {
			t->first[text->from] = i + 1;
			t->n_senders++;
		}
		last[text->from] = i + 1;
		prev = map_put(&pairs, pair, text);
		if (prev) {
			/* the array is no longer reallocated */
			text->after = prev->seq;
			text->prev = (uint32_t)(prev - t->messages) + 1;
		}
		t->n_recipients += !t->expected[text->to]++;
	}
	map_release(&pairs);
	free(last);
}

/* ---- Loading a corpus file --------------------------------------------------------------- */

static uint32_t intern_user(struct traffic *t, struct map *names, const char *s, size_t n)
{
	uint64_t key = xxh3(s, n);
	void *v = map_get(names, key);

	if (!v) {
		v = (void *)(size_t)(++t->n_users);
		map_put(names, key, v);
	}
	return (uint32_t)(size_t)v - 1;
}

static bool unescape(struct buf *out, const char *s, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++) {
		char c = s[i];

		if (c == '\\') {
			if (++i == n)
				return false;
			switch (s[i]) {
			case '\\':
				c = '\\';
				break;
			case 't':
				c = '\t';
				break;
			case 'n':
				c = '\n';
				break;
			case 'r':
				c = '\r';
				break;
			default:
				return false;
			}
		}
		buf_u8(out, (uint8_t)c);
	}
	return true;
}

static bool parse_line(struct traffic *t, struct map *names, const char *line, size_t n)
{
	const char *col[COLUMNS], *end = line + n;
	size_t len[COLUMNS], at = t->bytes.len;
	unsigned i;

	for (i = 0; i < COLUMNS; i++) {
		const char *tab = memchr(line, '\t', (size_t)(end - line));

		col[i] = line;
		len[i] = (size_t)((tab ? tab : end) - line);
		if ((tab == NULL) != (i == COLUMNS - 1))
			return false;
		line = tab ? tab + 1 : end;
	}
	if (!unescape(&t->bytes, col[4], len[4]))
		return false;
	add_message(t, intern_user(t, names, col[1], len[1]), intern_user(t, names, col[2], len[2]),
		    at);
	return true;
}

/* Loads a tab-separated file, optionally gzipped. After a header line, each line has the fields
 * id, from, to, time and text. The text may use the escapes \\, \t, \n and \r.
 *
 * Keeps one line in `every`, up to `max` messages; 0 disables either limit. Returns 0 or an
 * ERR_* code. */
static int traffic_load(struct traffic *t, const char *path, uint32_t max, uint32_t every,
			struct err *e)
{
	char *line = xmalloc(LINE_BYTES_MAX);
	gzFile f = gzopen(path, "rb");
	struct map names;
	uint32_t number = 0;
	int rv = 0, z;

	memset(t, 0, sizeof *t);
	if (!f) {
		free(line);
		return err_errno(e, errno, "cannot open %s", path);
	}
	map_init(&names);
	while (!rv && gzgets(f, line, LINE_BYTES_MAX)) {
		size_t n = strlen(line);

		if (n && line[n - 1] == '\n')
			n--;
		if (number++ == 0)
			continue; /* header line */
		if (every && number % every != 0)
			continue;
		if (max && t->n == max)
			break;
		if (!parse_line(t, &names, line, n))
			rv = err_set(e, ERR_FORMAT,
				     "cannot load %s: line %u must have the tab-separated "
				     "fields id, from, to, time and text",
				     path, number);
		else if (t->messages[t->n - 1].len > CLIENT_BODY_MAX)
			rv = err_set(e, ERR_FORMAT,
				     "cannot load %s: the text on line %u is longer "
				     "than %u bytes",
				     path, number, CLIENT_BODY_MAX);
	}
	if (!rv && gzerror(f, &z) && z != Z_OK && z != Z_STREAM_END)
		rv = err_set(e, ERR_FORMAT, "cannot load %s: %s", path, gzerror(f, &z));
	if (!rv && !t->n)
		rv = err_set(e, ERR_FORMAT, "cannot load %s: the file contains no messages", path);
	gzclose(f);
	free(line);
	map_release(&names);
	if (!rv)
		link_messages(t);
	return rv;
}

/* ---- Synthetic traffic ------------------------------------------------------------------- */

#define SENDERS 343
#define RECIPIENTS 2699
#define HOT_RECIPIENT_PERMILLE 215 /* in the corpus, 12,017 of 55,835 messages share a recipient */

/* Draws a log-normal message size: median 36 bytes, 99th percentile 255, maximum 910. */
static size_t random_size(struct rand *r)
{
	double v = random_log_normal(r, 36, 0.842);

	return v < 1 ? 1 : v > 910 ? 910 : (size_t)v;
}

static void put_text(struct buf *out, size_t n, struct rand *r)
{
	/* clang-format off */
	static const char *const words[] = {
		"ok ", "see ", "you ", "later ", "haha ", "where ", "are ", "we ",
		"eating ", "tonight? ", "the bus is late ", "call me ", "\xf0\x9f"
		"\x98\x80 ", "\xe5\xa5\xbd ", "lah ", "can't, sorry\n", "1830 ",
		"\\o/ ", "what\ttime ", "home already ",
	};
	/* clang-format on */
	size_t at = out->len, end = at + n;

	while (out->len - at < n)
		buf_puts(out, words[rand_below(r, sizeof words / sizeof *words)]);
	/* Replace a truncated UTF-8 character with dots. */
	if (out->len > end && (out->data[end] & 0xc0) == 0x80) {
		size_t i = end;
		bool first;

		do {
			first = (out->data[--i] & 0xc0) == 0xc0;
			out->data[i] = '.';
		} while (!first);
	}
	out->len = end;
}

/* Generates `n` messages from 343 senders to at most 2,699 recipients, with the size
 * distribution and skew of the NUS SMS corpus. The result is reproducible from `seed`. */
static void traffic_generate(struct traffic *t, uint32_t n, uint64_t seed)
{
	double senders[SENDERS], contacts[RECIPIENTS / SENDERS + 1], sum = 0;
	uint32_t counts[SENDERS] = { 0 }, i, k, n_contacts = RECIPIENTS / SENDERS + 1;
	struct rand r;

	memset(t, 0, sizeof *t);
	rand_seeded(&r, seed);
	for (i = 0; i < SENDERS; i++)
		senders[i] = sum += pow(i + 4.0, -1.5);
	for (i = 0, sum = 0; i < n_contacts; i++)
		contacts[i] = sum += 1.0 / (i + 1.0);
	for (i = 0; i < n; i++)
		counts[pick_weighted(senders, SENDERS, &r)]++;
	/* As in the corpus, each sender's messages are consecutive. */
	for (i = 0; i < SENDERS; i++) {
		for (k = 0; k < counts[i]; k++) {
			uint32_t recipient = i + SENDERS * pick_weighted(contacts, n_contacts, &r);
			size_t at = t->bytes.len;

			put_text(&t->bytes, random_size(&r), &r);
			if (rand_permille(&r, HOT_RECIPIENT_PERMILLE))
				recipient = 0;
			add_message(t, i, SENDERS + recipient % RECIPIENTS, at);
		}
	}
	t->n_users = SENDERS + RECIPIENTS;
	link_messages(t);
}

void traffic_release(struct traffic *t)
{
	free(t->messages);
	free(t->first);
	free(t->expected);
	buf_release(&t->bytes);
}

int traffic_from_options(struct traffic *t, const struct harness_options *o, struct err *e)
{
	if (o->common.file)
		return traffic_load(t, o->common.file, o->common.messages, o->every, e);
	traffic_generate(t, o->common.messages ? o->common.messages : N_MESSAGES, o->seed);
	return 0;
}
