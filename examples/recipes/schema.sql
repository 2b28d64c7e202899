-- The tables of the recipes for PostgreSQL.

-- Each row is a call that the relay has yet to send.
create table outbox (
    id uuid primary key default gen_random_uuid(),
    target text not null,
    -- Null for a handler without input.
    input jsonb,
    next_try timestamptz not null default now(),
    last_error text
);
create index on outbox (next_try);

-- Each row is a step whose transaction has committed.
create table applied_steps (
    key text primary key,
    result jsonb,
    applied_at timestamptz not null default now()
);

create table accounts (
    name text primary key,
    balance integer not null
);
