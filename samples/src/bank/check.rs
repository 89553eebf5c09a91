//! Transfers money through all nodes of a running bank and checks that the total is unchanged.

mod transactions;

use std::fmt::Display;
use std::future::{Future, IntoFuture};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use abide::CallError;
use abide::client::{Client, HttpTransport};

pub use self::transactions::{TransactionCheck, TransactionLoad, check_transactions};
use super::{Account, Transfer};

const ACCOUNTS: u64 = 40;
/// Opening balance of each account.
const BEGINNING: i64 = 1_000;
/// Concurrent transfers.
const CLIENTS: u64 = 16;
/// Time to retry one request before the check fails.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time for deposits to arrive after the last transfer.
const SETTLING: Duration = Duration::from_secs(30);

/// The outer error means no response. The inner error is the bank's refusal.
type Answer<T> = Result<Result<T, String>, String>;

struct RetryTimeouts {
    /// Time after which a client tries the next node.
    attempt: Duration,
    /// Time for all attempts of one request.
    request: Duration,
}

struct Bank {
    listeners: Vec<Client>,
    accounts: u64,
    timeouts: RetryTimeouts,
    /// Distinguishes this run's accounts and requests from those of other runs.
    run: String,
}

#[derive(Default)]
struct Counts {
    transfers: AtomicU64,
    refused: AtomicU64,
    /// Attempts with an unknown outcome.
    repeated: AtomicU64,
    slowest_ms: AtomicU64,
}

impl Bank {
    /// Opens new accounts with [`BEGINNING`] each.
    async fn open(urls: &[String], accounts: u64, timeouts: RetryTimeouts, counts: &Counts) -> Result<Self, String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(|error| error.to_string())?;
        let client = |url: &String| HttpTransport::new(url).map(|transport| Client::new(Arc::new(transport)));
        let listeners = urls.iter().map(client).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        let bank = Self { listeners, accounts, timeouts, run: now.as_millis().to_string() };
        for account in 0..accounts {
            let key = bank.key(account);
            let once = format!("{}-open-{account}", bank.run);
            let opened = bank.ask(counts, account, |client| {
                client.object::<Account>(&key).deposit(BEGINNING).idempotency_key(&once).into_future()
            });
            opened.await?.map_err(|refused| format!("a deposit is refused: {refused}"))?;
        }
        Ok(bank)
    }

    fn key(&self, account: u64) -> String {
        format!("check-{}-{account}", self.run)
    }

    /// Tries each node until one responds. Idempotency keys make the retries safe.
    async fn ask<T, E: Display, F>(&self, counts: &Counts, first: u64, ask: impl Fn(&Client) -> F) -> Answer<T>
    where
        F: Future<Output = Result<T, CallError<E>>>,
    {
        let started = Instant::now();
        for attempt in first.. {
            let listener = usize::try_from(attempt).unwrap_or(0) % self.listeners.len();
            let answer = tokio::time::timeout(self.timeouts.attempt, ask(&self.listeners[listener])).await;
            let elapsed = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
            match answer {
                Ok(Ok(value)) => {
                    counts.slowest_ms.fetch_max(elapsed, Ordering::Relaxed);
                    return Ok(Ok(value));
                }
                Ok(Err(CallError::Domain(refused))) => return Ok(Err(refused.to_string())),
                Ok(Err(error)) if started.elapsed() > self.timeouts.request => {
                    return Err(format!("a request still fails after {} s: {error}", started.elapsed().as_secs()));
                }
                Err(_) if started.elapsed() > self.timeouts.request => break,
                Ok(Err(_)) | Err(_) => {
                    counts.repeated.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        Err(format!("no answer within {} s", self.timeouts.request.as_secs()))
    }

    async fn transfer(&self, counts: &Counts, number: u64) -> Answer<i64> {
        let draw = draw(number);
        let from = self.key(draw % ACCOUNTS);
        let to = self.key((draw >> 8) % ACCOUNTS);
        let amount = 1 + i64::try_from((draw >> 16) % 100).unwrap_or(0);
        let key = format!("{}-{number}", self.run);
        self.ask(counts, number, |client| {
            let transfer = Transfer { to: to.clone(), amount };
            client.object::<Account>(&from).transfer(transfer).idempotency_key(&key).into_future()
        })
        .await
    }

    async fn balances(&self, counts: &Counts) -> Result<Vec<i64>, String> {
        let mut balances = Vec::new();
        for account in 0..self.accounts {
            let key = self.key(account);
            let asked = self.ask(counts, account, |client| client.object::<Account>(&key).balance().into_future());
            balances.push(asked.await?.map_err(|refused| format!("a balance is refused: {refused}"))?);
        }
        Ok(balances)
    }
}

/// Maps consecutive numbers to uniform ones (SplitMix64).
fn draw(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Checks the bank at the given ingress URLs for `time` and prints progress. The error describes the violation.
pub async fn check(listeners: &[String], time: Duration, print: impl FnMut(&str)) -> Result<(), String> {
    let counts = Arc::new(Counts::default());
    let timeouts = RetryTimeouts { attempt: PATIENCE, request: PATIENCE };
    let bank = Arc::new(Bank::open(listeners, ACCOUNTS, timeouts, &counts).await?);
    let until = Instant::now() + time;
    let mut clients = tokio::task::JoinSet::new();
    for number in 0..CLIENTS {
        let bank = Arc::clone(&bank);
        let counts = Arc::clone(&counts);
        clients.spawn(async move {
            let mut number = number;
            while Instant::now() < until {
                match bank.transfer(&counts, number).await? {
                    Ok(balance) if balance < 0 => return Err(format!("a balance is {balance}")),
                    Ok(_) => counts.transfers.fetch_add(1, Ordering::Relaxed),
                    // Insufficient funds.
                    Err(_) => counts.refused.fetch_add(1, Ordering::Relaxed),
                };
                number += CLIENTS;
            }
            Ok::<(), String>(())
        });
    }
    print_progress(&counts, until, print).await;
    while let Some(client) = clients.join_next().await {
        client.map_err(|error| error.to_string())??;
    }
    settle(&bank, &counts).await
}

/// Prints one line per second.
async fn print_progress(counts: &Counts, until: Instant, mut print: impl FnMut(&str)) {
    let started = Instant::now();
    let mut done = 0;
    while Instant::now() < until {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let transfers = counts.transfers.load(Ordering::Relaxed);
        let slowest = counts.slowest_ms.swap(0, Ordering::Relaxed);
        print(&format!(
            "{:>4} s  {transfers:>8} transfers  {:>6}/s  {:>6} refused  {:>5} repeated  slowest {slowest:>5} ms",
            started.elapsed().as_secs(),
            transfers - done,
            counts.refused.load(Ordering::Relaxed),
            counts.repeated.load(Ordering::Relaxed),
        ));
        done = transfers;
    }
}

/// Waits until all deposits have arrived and the total is restored.
async fn settle(bank: &Bank, counts: &Counts) -> Result<(), String> {
    let expected = BEGINNING * i64::try_from(ACCOUNTS).unwrap_or(0);
    let until = Instant::now() + SETTLING;
    loop {
        let balances = bank.balances(counts).await?;
        if let Some(balance) = balances.iter().find(|balance| **balance < 0) {
            return Err(format!("a balance is {balance}"));
        }
        let sum: i64 = balances.iter().sum();
        if sum == expected {
            return Ok(());
        }
        if sum > expected || Instant::now() > until {
            return Err(format!("the accounts hold {sum}, and it was {expected}"));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
