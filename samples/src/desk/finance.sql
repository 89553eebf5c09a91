-- Refunds by customer, in cents.
SELECT c.profile ->> 'name' AS customer,
       count(*) AS tickets,
       count(*) FILTER (WHERE t.opened_at >= now() - interval '30 days') AS recent_tickets,
       coalesce(sum((t.refund -> 'cents')::numeric) FILTER (WHERE t.refund ->> 'status' = 'requested'), 0) AS requested,
       c.refunded_cents AS refunded
FROM abide.customer c
JOIN abide.ticket t ON t.customer = c.key
GROUP BY c.key, c.profile, c.refunded_cents
ORDER BY refunded DESC, customer;
