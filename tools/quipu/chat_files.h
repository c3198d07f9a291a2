/* Files inside of a chat: "/file PATH" sends one, "/get [NUMBER]" fetches one that came
 * (the last, without a number) into the present folder. */
#ifndef QUIPU_TOOLS_QUIPU_CHAT_FILES_H
#define QUIPU_TOOLS_QUIPU_CHAT_FILES_H

#include "client/uv/download.h"
#include "tools/quipu/files.h"
#include "tools/quipu/view.h"

struct exchange {
	uint64_t peer;
	const struct book *book;
	void (*notice)(void *arg, const char *text);
	/* What goes on, for a line that is always there; "": nothing. */
	void (*status)(void *arg, const char *text);
	/* A message of ours with files is in the outbox. */
	void (*sent)(void *arg, const struct shipment *s, uint64_t seq);
	/* Look whether there is anything left to do. */
	void (*idle)(void *arg);
	void *arg;
	/* its own */
	struct files files;
	struct land *land;
	uv_timer_t later;
	char name[300];
	unsigned number;
	bool told;
	uint64_t shown_ms;
};

/* The first members are set before. */
int exchange_open(struct exchange *x, struct app *a);
/* False: the line is none of these two commands. */
bool exchange_command(struct exchange *x, const char *line);
/* Messages that wait for their files, and files that are fetched. */
unsigned exchange_waiting(const struct exchange *x);
void exchange_close(struct exchange *x);

#endif
