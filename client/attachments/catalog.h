/* The `attachments` table, which links messages to files and records how each is obtained. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_CATALOG_H
#define QUIPU_CLIENT_ATTACHMENTS_CATALOG_H

#include "client/timeline/model/rows.h"

/* How an attachment is being obtained. The numbers are stored, and some appear in SQL text. */
enum fetch_step {
	FETCH_NONE = 0,	   /* the file is on the device, or has not been asked for */
	FETCH_QUEUED = 1,  /* download it, from due_ms on */
	FETCH_EXPIRED = 2, /* the server has deleted it: query the devices that may have it */
	FETCH_QUERIED = 3, /* await an answer, until due_ms */
	FETCH_FAILED = 4,  /* only the user, or a late answer, starts another attempt */
};

struct attachment_row {
	uint64_t id, message, conversation, author;
	uint64_t file;
	uint8_t object[16]; /* the latest that is known, which may differ from the pointer's */
	enum fetch_step step;
	bool wanted;	  /* the user has asked for it, so no limit applies */
	unsigned answers; /* accepted since the user last asked */
	uint64_t due_ms;
	/* Of the file. */
	uint64_t size;
	bool stored;
};

/* Returns false if there is no such attachment. */
bool catalog_get(struct quipu *q, uint64_t id, struct attachment_row *row);
/* Writes the row, and tells the application. */
void catalog_set_step(struct quipu *q, struct attachment_row *row, enum fetch_step step,
		      uint64_t due_ms);
/* Names another object with the same bytes, and queues its download if the file is `wanted`. */
void catalog_set_object(struct quipu *q, struct attachment_row *row, const uint8_t object[16],
			bool wanted);
/* Records that a file is complete and durable, or that it has turned out to be damaged. */
void catalog_set_stored(struct quipu *q, uint64_t file, bool stored);

enum quipu_attachment_state attachments_state(struct quipu *q, uint64_t attachment);

/* A file is deleted soon after the last message that refers to it. */
extern const struct attachment_hooks catalog_hooks;

#endif
