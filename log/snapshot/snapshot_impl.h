/* The file name and header of a snapshot's row stream. Private to log/snapshot/. */
#ifndef QUIPU_LOG_SNAPSHOT_SNAPSHOT_IMPL_H
#define QUIPU_LOG_SNAPSHOT_SNAPSHOT_IMPL_H

#include "log/snapshot/snapshot.h"

#define SNAP_ROWS "rows.snap"
#define SNAP_ROWS_MAGIC "QUIPURS1"
#define SNAP_ROWS_HEADER 8u

#endif
