/* What devices and the server agree on about an account's backup (docs/internals/backup.md). */
#ifndef QUIPU_BASE_PROTO_BACKUP_H
#define QUIPU_BASE_PROTO_BACKUP_H

#define BACKUP_ROOT_MAX 8192	  /* bytes in the encrypted root */
#define BACKUP_OBJECTS_MAX 200000 /* media objects in the backup of one account */
#define BACKUP_PAGE_MAX 256	  /* objects that one request lists or deletes */

#endif
