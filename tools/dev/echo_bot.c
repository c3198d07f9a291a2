/* A bot that answers each message with its own text. docs/writing-a-client.md explains it.
 *
 *   cc -o echo_bot echo_bot.c $(pkg-config --cflags --libs quipu)
 *   ./echo_bot DIRECTORY */
#include <inttypes.h>
#include <quipu.h>
#include <signal.h>
#include <stdio.h>

static volatile sig_atomic_t interrupted;

static void on_signal(int number)
{
	interrupted = number;
}

static void echo(struct quipu *q, const struct quipu_message *m)
{
	char key[16 + 2 * sizeof m->mid + 1];
	const struct quipu_draft draft = { .text = m->text,
					   .reply_to = m->id,
					   .idempotency_key = key };
	struct quipu_error error;

	/* Ignoring its own messages and all replies prevents loops, even between two bots. */
	if (m->delivery != QUIPU_DELIVERY_INCOMING || m->target.author)
		return;
	if (m->kind != QUIPU_MESSAGE_TEXT || !m->text_size)
		return;
	/* After a crash, an event may be repeated. The key then prevents a second answer. */
	snprintf(key, 17, "%016" PRIx64, m->author);
	for (size_t i = 0; i < sizeof m->mid; i++)
		snprintf(key + 16 + 2 * i, 3, "%02x", m->mid[i]);
	if (quipu_send(q, m->conversation, &draft, NULL, &error) != QUIPU_OK)
		fprintf(stderr, "echo_bot: %s\n", error.message);
}

static void on_event(struct quipu *q, const struct quipu_event *event, void *arg)
{
	(void)arg;
	if (event->type == QUIPU_EVENT_MESSAGE) {
		echo(q, event->message);
		quipu_acknowledge(q, event->cursor, NULL);
	} else if (event->error && event->error->code != QUIPU_OK) {
		fprintf(stderr, "echo_bot: %s\n", event->error->message);
	}
}

int main(int argc, char **argv)
{
	/* The consumer's position is durable, so no message is missed while the bot is down. */
	struct quipu_options options = { .consumer = "echo", .on_event = on_event };
	struct quipu_error error;
	struct quipu *q;

	if (argc != 2) {
		fprintf(stderr, "usage: echo_bot DIRECTORY\n");
		return 2;
	}
	options.directory = argv[1];
	if (quipu_open(&q, &options, &error) != QUIPU_OK) {
		fprintf(stderr, "echo_bot: %s\n", error.message);
		return 1;
	}
	signal(SIGINT, on_signal);
	signal(SIGTERM, on_signal);
	quipu_connect(q);
	while (!interrupted && quipu_state(q, &error) != QUIPU_STATE_STOPPED)
		quipu_poll(q, 200);
	if (!interrupted)
		fprintf(stderr, "echo_bot: %s\n", error.message);
	quipu_close(q);
	return !interrupted;
}
