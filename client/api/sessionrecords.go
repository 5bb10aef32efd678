package api

// SessionRecords is the collection in which nodes keep what the sessions of MongoDB's clients have
// written, and how far pipelines that write have come. Users neither read nor write it.
const SessionRecords = "system.sessions"

// SessionRecordsOptions are those of the collection SessionRecords.
var SessionRecordsOptions = CollectionOptions{Separator: "/", RetentionSeconds: 60}
