/* What the devices of an account share, of one device: read markers, what is muted, pinned
 * or archived, labels (e2ee/crdt.h has the rules of merging).
 *
 *	crypt_share()          a change: a CONTENT_STATE to the own other devices, and a row
 *	                       until it is settled; seen here at once
 *	  acked                merged with the Lamport number that the shard gave it
 *	  no other device      merged at once, with this device's clock
 *	their changes          merged in the same step of the store as their record
 *	new devices            begin with the snapshot that lies sealed at the server
 *
 * So two devices that were apart agree when each has heard the other, and a crash loses
 * and doubles nothing. */
#ifndef QUIPU_CLIENT_MESSENGER_ACCOUNT_STATE_H
#define QUIPU_CLIENT_MESSENGER_ACCOUNT_STATE_H

#include "client/messenger/messenger.h"
#include "client/e2ee/crdt.h"
#include "client/store/key_rows.h"

/* ERR_FULL: there is no more room in what is shared; the errors of crypt_send(). */
int crypt_share(struct crypt *x, const struct crdt *change, struct err *e);
/* As the user sees it now.  Borrowed until the engine or a crypt call runs. */
const struct crdt *crypt_shared(struct crypt *x);

/* The snapshot for /v1/state: appends it, sealed; or merges one, and tells whether this
 * device knows more than that.  ERR_CHECKSUM, ERR_FORMAT, ERR_VERSION */
void crypt_snapshot_put(struct crypt *x, struct buf *out);
int crypt_snapshot_take(struct crypt *x, const void *sealed, size_t n, bool *more, struct err *e);
/* Where there are other devices it is looked at once a day, and first when this device is
 * new. */
bool crypt_snapshot_due(const struct crypt *x);
void crypt_snapshot_seen(struct crypt *x);

/* For who only reads the store: is a row of this table a part of it?  Then, with all such
 * rows, the same document as crypt_shared()'s into an empty one. */
bool shared_row(uint8_t table);
int shared_read(struct crdt *d, const struct keyrows *rows, const struct vault *v, struct err *e);

#endif
