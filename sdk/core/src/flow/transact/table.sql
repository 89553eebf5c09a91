CREATE SCHEMA IF NOT EXISTS abide_steps;
CREATE TABLE abide_steps.results (
    step        bytea PRIMARY KEY,                  -- 32 bytes for a result, 16 for a place
    cluster     text NOT NULL,
    invocation  text NOT NULL,
    incarnation bigint NOT NULL,
    value       bytea,                              -- JSON, if the step has committed
    failure     bytea,                              -- JSON, if the flow has given up
    ended       boolean NOT NULL DEFAULT false,     -- whether the flow has ended
    keep        interval NOT NULL DEFAULT '7 days', -- counts from the end of the flow
    due_at      timestamptz NOT NULL DEFAULT now()  -- the next check, or the removal
);
CREATE INDEX ON abide_steps.results (cluster, due_at);
