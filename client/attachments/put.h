/* Uploads an attachment or a part of a backup with the tus protocol, and resumes after failures. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_PUT_H
#define QUIPU_CLIENT_ATTACHMENTS_PUT_H

#include "client/attachments/files.h"
#include "client/attachments/transfers.h"
#include "client/attachments/tus.h"

/* The upload of one file. The owner sets the first two fields, and zeroes the rest. */
struct put {
	struct quipu *q;
	void (*on_progress)(struct put *p, uint64_t done); /* optional */
	struct tus tus;
	uint64_t file; /* or 0 if the source is `data` */
	const uint8_t *data;
	struct local_file *source;
	struct stream request;
	struct buf token; /* of that request */
	uint64_t offset;  /* of the next byte that it reads */
	struct retry retry;
	bool unreadable, warned;
};

/* Starts or resumes an upload; see tus_init(). */
void put_start(struct put *p, uint64_t file, const struct attachment *a, const uint8_t *object);
/* Like put_start(), for an object of the backup. If `file` is 0, its bytes are `data`, which must
 * stay valid. Interruptions cause no warnings. */
void put_start_backup(struct put *p, uint64_t file, const uint8_t *data, uint64_t size,
		      const uint8_t digest[SHA256_LEN], const uint8_t *object);
/* Call it from poll(). Returns QUIPU_OK when p->tus.object is complete, QUIPU_ERR_BUSY until then,
 * or another error whose message is only the cause. */
int put_poll(struct put *p, struct quipu_error *error);
void put_stop(struct put *p);

#endif
