//! Transfers money in transactions, while audits read all accounts in transactions of their own.
//!
//! Every audit must find the opening total. At the end, no key may stay held, and each balance must match the
//! acknowledged transfers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide::{CallError, TransactionError};
use tokio::task::JoinSet;

use super::{Answer, BEGINNING, Bank, CLIENTS, Counts, PATIENCE, RetryTimeouts, draw, print_progress};
use crate::bank::Account;

/// An audit needs one part for each account, and a transaction has at most 16.
const ACCOUNTS: u64 = 16;
const TOTAL: i64 = BEGINNING * ACCOUNTS.cast_signed();
/// The largest amount. Some transfers exceed a balance, so their deposit must be dropped.
const AMOUNT_MAX: u64 = 700;
/// One of this many transactions is an audit.
const AUDIT_INTERVAL: u64 = 8;
/// Time after which a client leaves a node that may be frozen.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The status for insufficient funds, and for a key that stays busy during a failover.
const CONFLICT: u16 = 409;

#[derive(Clone, Copy, Debug)]
pub struct TransactionLoad {
    pub clients: u64,
    /// Time between two transactions of a client.
    pub pause: Duration,
    /// Time to retry one request before the check fails.
    pub patience: Duration,
}

/// A running check. Dropping it stops its clients.
pub struct TransactionCheck {
    books: Arc<AuditedBooks>,
    clients: JoinSet<Result<(), String>>,
}

/// The state that the clients share.
struct AuditedBooks {
    bank: Bank,
    counts: Counts,
    audits: AtomicU64,
    /// The balances that follow from the acknowledged transfers.
    expected: Vec<AtomicI64>,
    next_number: AtomicU64,
    is_stopping: AtomicBool,
}

/// Like [`super::check`], with transactions.
pub async fn check_transactions(urls: &[String], time: Duration, mut print: impl FnMut(&str)) -> Result<(), String> {
    let load = TransactionLoad { clients: CLIENTS, pause: Duration::ZERO, patience: PATIENCE };
    let check = TransactionCheck::start(urls, load).await?;
    let books = &check.books;
    let with_audits = |line: &str| print(&format!("{line}  {:>6} audits", books.audits.load(Ordering::Relaxed)));
    print_progress(&books.counts, Instant::now() + time, with_audits).await;
    print(&check.finish().await?);
    Ok(())
}

impl TransactionCheck {
    /// Opens new accounts through the given ingress URLs, and starts the clients.
    pub async fn start(urls: &[String], load: TransactionLoad) -> Result<Self, String> {
        let counts = Counts::default();
        let timeouts = RetryTimeouts { attempt: ATTEMPT_TIMEOUT, request: load.patience };
        let books = Arc::new(AuditedBooks {
            bank: Bank::open(urls, ACCOUNTS, timeouts, &counts).await?,
            counts,
            audits: AtomicU64::new(0),
            expected: (0..ACCOUNTS).map(|_| AtomicI64::new(BEGINNING)).collect(),
            next_number: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
        });
        let clients = (0..load.clients).map(|_| Arc::clone(&books).run_client(load.pause)).collect();
        Ok(Self { books, clients })
    }

    /// Stops the clients and checks the final state. Returns a summary, or the violation.
    pub async fn finish(self) -> Result<String, String> {
        let Self { books, clients } = self;
        books.is_stopping.store(true, Ordering::Relaxed);
        clients.join_all().await.into_iter().collect::<Result<(), _>>()?;

        // An audit takes every key, so it succeeds only if none stays held.
        let audited = books.audit(books.take_number()).await.and_then(|answer| answer);
        let audited = audited.map_err(|cause| format!("the last audit failed: {cause}"))?;
        let expected: Vec<_> = books.expected.iter().map(|balance| balance.load(Ordering::Relaxed)).collect();
        for found in [audited, books.bank.balances(&books.counts).await?] {
            if found != expected {
                return Err(format!("the balances are {found:?}, but the acknowledged transfers give {expected:?}"));
            }
        }
        let Counts { transfers, refused, repeated, .. } = &books.counts;
        if transfers.load(Ordering::Relaxed) == 0 {
            return Err("no transfer has committed".to_owned());
        }
        Ok(format!(
            "{transfers:?} transfers, {refused:?} refused, {repeated:?} repeated; {:?} audits found {TOTAL}; no key is held",
            books.audits
        ))
    }
}

impl AuditedBooks {
    fn take_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    async fn run_client(self: Arc<Self>, pause: Duration) -> Result<(), String> {
        while !self.is_stopping.load(Ordering::Relaxed) {
            let number = self.take_number();
            let is_refused = if number.is_multiple_of(AUDIT_INTERVAL) {
                self.audit(number).await?.is_err()
            } else {
                self.transfer(number).await?.is_err()
            };
            self.counts.refused.fetch_add(is_refused.into(), Ordering::Relaxed);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    async fn transfer(&self, number: u64) -> Answer<()> {
        let draw = draw(number);
        let from = draw % ACCOUNTS;
        let to = (from + 1 + (draw >> 8) % (ACCOUNTS - 1)) % ACCOUNTS;
        let amount = (1 + (draw >> 32) % AMOUNT_MAX).cast_signed();
        let asked = self.bank.ask(&self.counts, number, |client| {
            let withdrawal = client.object::<Account>(self.bank.key(from)).withdraw(amount);
            let deposit = client.object::<Account>(self.bank.key(to)).deposit(amount);
            let transfer = client.transaction((withdrawal, deposit)).idempotency_key(number.to_string());
            async move { transfer.await.map(drop).map_err(|error| classify(&error)) }
        });
        let answer = asked.await?;
        if answer.is_ok() {
            self.book(from, -amount);
            self.book(to, amount);
            self.counts.transfers.fetch_add(1, Ordering::Relaxed);
        }
        Ok(answer)
    }

    fn book(&self, account: u64, amount: i64) {
        let index = usize::try_from(account).expect("there are few accounts");
        self.expected[index].fetch_add(amount, Ordering::Relaxed);
    }

    async fn audit(&self, number: u64) -> Answer<Vec<i64>> {
        let asked = self.bank.ask(&self.counts, number, |client| {
            let reads = (0..ACCOUNTS).map(|account| client.object::<Account>(self.bank.key(account)).balance());
            let audit = client.transaction(reads.collect::<Vec<_>>()).idempotency_key(number.to_string());
            async move { audit.await.map_err(|error| classify(&error)) }
        });
        let answer: Result<Vec<i64>, String> = asked.await?;
        if let Ok(balances) = &answer {
            let total: i64 = balances.iter().sum();
            if total != TOTAL || balances.iter().any(|balance| *balance < 0) {
                return Err(format!("an audit found {total} of {TOTAL}, in the balances {balances:?}"));
            }
            self.audits.fetch_add(1, Ordering::Relaxed);
        }
        Ok(answer)
    }
}

/// Makes a conflict final for [`Bank::ask`], which repeats the request after any other error.
fn classify(error: &TransactionError) -> CallError<String> {
    let message = error.to_string();
    match error.code() {
        CONFLICT => CallError::Domain(message),
        code => CallError::Terminal { code, message },
    }
}
