//! Proxies the requests of transactional producers to a mirror's source cluster. The source accepts or
//! rejects each request, and the local transaction coordinator then applies the same change. The local
//! coordinator writes commit and abort markers only for local groups and topics. For mirrored partitions, it
//! waits until the source's markers have been mirrored.

use std::sync::{Arc, atomic::Ordering};

use futures::future::BoxFuture;
use kafka_protocol::{
    ResponseError,
    messages::{
        AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
        InitProducerIdRequest, add_partitions_to_txn_request::AddPartitionsToTxnTopic,
        describe_transactions_response::TransactionState,
    },
};
use milena_control::cluster::ClusterImage;
use milena_coordinators::transactions::{
    Add, Adopt, Effects, End, Error, Init, Producer, Response, Transaction,
};
use milena_coordinators_io::{PartitionRelay, TransactionCoordinator, followed_mirror};
use milena_crds::mirror::{MirrorPlan, Phase};
use milena_mirror::{
    coordinators::Stage,
    transactions::{
        requests::{
            AddRoute, EndCheck, EndRoute, LocalEnd, adoption, end_like_source, is_aborting, local_add_waits,
            next_producer,
        },
        scope::{is_local, is_open_at_source},
    },
};
use milena_reasons::Reason;
use tokio::{sync::oneshot, time::Instant};

use super::{
    CoordinatorKind, CoordinatorProxy, MAX_HOLD, NotProxied, UNAVAILABLE,
    follow_transactions::OWN_IDS,
    link::{Call, CoordinatorLink},
    text,
};

/// The first version of InitProducerId that carries the current producer id and epoch (KIP-360).
const RESUMING_INIT: i16 = 3;
/// The last version of AddPartitionsToTxn that is for clients.
const CLIENT_ADD: i16 = 3;
/// The last version of EndTxn that does not bump the producer epoch.
pub(crate) const PLAIN_END: i16 = 4;
/// The error of a source that has not assigned a request's producer id to its transactional id.
pub(crate) const UNKNOWN_PRODUCER: NotProxied = NotProxied::Failed(Error::InvalidProducerIdMapping as i16);
/// Minimum time in milliseconds for which a local transaction does not time out after the source was asked to
/// end it.
const END_GRACE_MS: i64 = 30_000;

/// A change to a local transactional id. It delivers its result through the sender.
pub(crate) type TransactionChange<'a> = Box<
    dyn FnOnce(
            &mut TransactionCoordinator,
            oneshot::Sender<Response>,
            i64,
            &mut Effects<oneshot::Sender<Response>>,
        ) + Send
        + 'a,
>;

/// Counts a proxied transaction request as in flight until the guard is dropped, so that a cutover waits for
/// it.
///
/// A request increments the count and then reads the mirror's stage. The cutover reads the stage and then the
/// count. So either the cutover sees the request, or the request sees that the cutover has begun.
struct InFlightGuard(Arc<CoordinatorLink>);

impl InFlightGuard {
    fn new(link: &Arc<CoordinatorLink>) -> InFlightGuard {
        link.transactions_in_flight.fetch_add(1, Ordering::SeqCst);
        InFlightGuard(link.clone())
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.transactions_in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

impl CoordinatorProxy {
    /// Waits until a request that may change a transaction can be proxied to the source, and counts it as in
    /// flight. Such requests wait while a cutover is in progress. Otherwise a transaction could end or gain a
    /// partition after the cutover has checked it.
    async fn admit(&self, id: &str) -> Result<InFlightGuard, NotProxied> {
        let deadline = Instant::now() + MAX_HOLD;
        loop {
            let link = self.route(CoordinatorKind::Transaction, id).await?;
            let (counted, stage) = (InFlightGuard::new(&link), link.stage());
            if stage == Stage::Following {
                return Ok(counted);
            }
            drop(counted);
            let left = deadline.saturating_duration_since(Instant::now());
            self.node.wait_for(left, |_| (link.stage() != stage).then_some(())).await.ok_or(UNAVAILABLE)?;
        }
    }

    /// Returns the result for a request that is not proxied and may end a transaction. `caller` is the
    /// producer id and epoch in the request, if any.
    ///
    /// If the mirror was deleted or now excludes the id, the request may have to wait; see [`LocalEnd`].
    async fn end_locally<T>(
        &self,
        id: &str,
        caller: Option<Producer>,
        is_commit: bool,
    ) -> Result<T, NotProxied> {
        let image = self.node.view().image.clone();
        let found = self.coordinators.transactions.with(id, |here, _, _| {
            let open = here.describe(id)?;
            let step = LocalEnd::of(open, caller, is_commit, |topics| followed_mirror(&image, topics));
            (step != LocalEnd::Proceed).then(|| (open.clone(), step))
        });
        let (open, step) = found.await?.ok_or(NotProxied::Here)?;
        if let LocalEnd::WaitForMirror(mirror) = &step
            && let Some(link) = self.link(mirror)
            && !link.owns(&image, CoordinatorKind::Transaction, id)
        {
            link.report_not_proxied(id);
        }
        if step != LocalEnd::CheckAbort {
            return Err(UNAVAILABLE);
        }
        let plan = image.mirrors.values().find(|plan| plan.transactional_ids.matches(id));
        if let Some(plan) = plan {
            let link = self.link(&plan.name).ok_or(UNAVAILABLE)?;
            link.check_abort(id, &open).await?;
        }
        Err(NotProxied::Here)
    }

    /// Returns the result for a request that adds partitions and is not proxied. Like a request in
    /// [`Self::end_locally`], it must wait while the transaction has a usable anchor.
    async fn add_locally(&self, request: &Add) -> Result<(), NotProxied> {
        let waits = self
            .coordinators
            .transactions
            .with(&request.id, |here, _, _| local_add_waits(here.describe(&request.id), request.producer));
        Err(if waits.await? { UNAVAILABLE } else { NotProxied::Here })
    }

    /// Proxies InitProducerId for a transactional id.
    ///
    /// # Errors
    /// See [`NotProxied`]. The same applies to the other proxied requests.
    pub async fn init(&self, version: i16, request: &Init) -> Result<Producer, NotProxied> {
        match self.proxy_init(version, request).await {
            Err(NotProxied::Here) => self.end_locally(&request.id, request.producer, false).await,
            result => result,
        }
    }

    async fn proxy_init(&self, version: i16, requested: &Init) -> Result<Producer, NotProxied> {
        let counted = self.admit(&requested.id).await?;
        let link = &counted.0;
        let timeout_ms = requested.timeout_ms.ok_or(ResponseError::UnsupportedVersion)?;
        // If the outcome of this id's last commit is unknown, resolve it first. InitProducerId bumps the
        // producer epoch, after which the source no longer shows whether it committed.
        let ending = link.lock_ending(&requested.id)?;
        link.resolve_commit(&ending).await?;
        link.prepare_init(&ending, &requested.id, requested.producer).await?;
        drop(ending);
        let mut call = link.call(CoordinatorKind::Transaction, &requested.id).await?;
        let mut request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(&requested.id).into()))
            .with_transaction_timeout_ms(timeout_ms);
        match requested.producer {
            Some(producer) if call.version::<InitProducerIdRequest>(version) >= RESUMING_INIT => {
                (request.producer_id, request.producer_epoch) = (producer.id.into(), producer.epoch);
            }
            // The source does not support InitProducerId v3, so the request cannot carry the producer's
            // current epoch. The source would then give a new epoch even to a fenced producer. So first send
            // EndTxn, which fails if the producer is fenced.
            Some(producer) => {
                let code = call.ask(&probe(&requested.id, producer), PLAIN_END).await?.error_code;
                if code != Error::InvalidTxnState.code() {
                    call.check(code)?;
                }
            }
            None => {}
        }
        let response = call.ask(&request, version).await?;
        call.check(response.error_code)?;
        let producer = Producer { id: response.producer_id.0, epoch: response.producer_epoch };
        let last_epoch = requested.producer.map(|last| last.epoch);
        // End the previous local transaction if the source has ended it. Ignore errors, because `adopt` waits
        // for that transaction to end anyway.
        let _ = link.follow_anchor(&requested.id).await;
        link.adopt(Adopt { last_epoch, timeout_ms: Some(timeout_ms), ..adoption(&requested.id, producer) })
            .await?;
        Ok(producer)
    }

    /// Proxies AddPartitionsToTxn, or AddOffsetsToTxn if `group_id` is set.
    pub async fn add(&self, version: i16, request: &Add, group_id: Option<&str>) -> Result<(), NotProxied> {
        self.check_partitions(request)?;
        let id = request.id.as_str();
        // During a failback, requests are normally delayed. Handle this one locally instead if its
        // transaction is already open. The failback waits for that transaction to end, so a delay would
        // deadlock.
        if let Some((Stage::Returning, Some(link))) = self.stage_of(CoordinatorKind::Transaction, id)
            && link.look_up(id).await?.is_some_and(|here| {
                is_open_at_source(&here, request.producer, link.is_mirrored(&link.image()))
            })
        {
            return Err(NotProxied::Here);
        }
        let link = match self.route(CoordinatorKind::Transaction, id).await {
            Err(NotProxied::Here) => return self.add_locally(request).await,
            link => link?,
        };
        link.check_same_transaction(request).await?;
        let (image, mut shared) = (link.image(), request.clone());
        shared.partitions.retain(|name, _| !is_local(name, link.is_mirrored(&image)));
        if !shared.partitions.is_empty() {
            Box::pin(self.add_in_both(version, &shared, group_id)).await?;
        }
        link.anchor(request, false).await?;
        // The local coordinator adds the local partitions last, so that they are never without an anchor.
        let is_complete =
            !shared.partitions.is_empty() && shared.partitions.len() == request.partitions.len();
        if is_complete { Ok(()) } else { Err(NotProxied::Here) }
    }

    /// Adds mirrored partitions or a group to a transaction, first at the source and then in this cluster.
    pub(super) async fn add_in_both(
        &self,
        version: i16,
        request: &Add,
        group_id: Option<&str>,
    ) -> Result<(), NotProxied> {
        let id = request.id.as_str();
        let counted = self.admit(id).await?;
        let link = &counted.0;
        // An EndTxn request that is still in flight, such as the probe of a canceled cutover, would end the
        // transaction that this request begins.
        if link.ending.lock().contains(id) {
            return Err(Error::ConcurrentTransactions.into());
        }
        if link.is_aborting(id, request.producer).await? {
            return Err(Error::ProducerFenced.into());
        }
        let here = link.look_up_settled(id).await?;
        let route = AddRoute::of(here.as_ref(), request, group_id.is_some(), link.is_mirrored(&link.image()));
        let (at_source, adopts) = match route {
            AddRoute::Fenced => return Err(Error::ProducerFenced.into()),
            AddRoute::Here => return Err(NotProxied::Here),
            AddRoute::Both { at_source, adopts } => (at_source, adopts),
        };
        let mut topics = Vec::new();
        for (name, indexes) in &at_source {
            let topic = AddPartitionsToTxnTopic::default().with_name(text(name).into());
            topics.push(topic.with_partitions(indexes.iter().copied().collect()));
        }
        if let Some(group_id) = group_id {
            link.add_offsets(version, id, request.producer, group_id).await?;
        } else if !topics.is_empty() {
            let mut call = link.call(CoordinatorKind::Transaction, id).await?;
            add_partitions(&mut call, version, request, topics).await?;
        }
        if adopts {
            link.follow_anchor(id).await?;
            link.adopt(adoption(id, request.producer)).await?;
        }
        let add = request.clone();
        link.change(
            id,
            Box::new(|here, token, now_ms, effects| here.add_partitions(add, token, now_ms, effects)),
        )
        .await?;
        Ok(())
    }

    /// Rejects a request that adds mirrored partitions to a transaction if the mirror does not include the
    /// transactional id. The source cluster would receive the records without knowing their transaction.
    fn check_partitions(&self, request: &Add) -> Result<(), NotProxied> {
        let image = &self.node.view().image;
        for name in request.partitions.keys().filter(|_| !image.mirrors.is_empty()) {
            let mirror = image.topic(name).and_then(|topic| topic.mirror.as_deref());
            let Some(link) = mirror.and_then(|mirror| self.link(mirror)) else { continue };
            if link.stage().accepts_source_state()
                && !link.owns(image, CoordinatorKind::Transaction, &request.id)
            {
                link.report_not_proxied(&request.id);
                return Err(ResponseError::PolicyViolation.into());
            }
        }
        Ok(())
    }

    /// Sends AddOffsetsToTxn to the source for a producer that does not send it itself (KIP-890). The group's
    /// coordinator calls this.
    pub async fn add_offsets(&self, id: &str, producer: Producer, group_id: &str) -> Result<(), NotProxied> {
        if matches!(self.stage_of(CoordinatorKind::Transaction, id), Some((Stage::Returning, _))) {
            return Err(NotProxied::Here);
        }
        self.find_link(CoordinatorKind::Transaction, id)
            .await?
            .add_offsets(i16::MAX, id, producer, group_id)
            .await
    }

    /// Proxies EndTxn. Returns the producer's next id and epoch, if the source bumped the epoch.
    ///
    /// Fails if the transaction uses a newer connection than `connection` (safety rule 27).
    pub async fn end(
        &self,
        version: i16,
        request: &End,
        connection: Option<u64>,
    ) -> Result<Option<Producer>, NotProxied> {
        match self.proxy_end(version, request, connection).await {
            Err(NotProxied::Here) => {
                self.end_locally(&request.id, Some(request.producer), request.is_commit).await
            }
            result => result,
        }
    }

    async fn proxy_end(
        &self,
        version: i16,
        request: &End,
        connection: Option<u64>,
    ) -> Result<Option<Producer>, NotProxied> {
        if matches!(
            self.stage_of(CoordinatorKind::Transaction, &request.id),
            None | Some((Stage::Returning, _))
        ) {
            return Err(NotProxied::Here);
        }
        let (counted, request) = (self.admit(&request.id).await?, request.clone());
        // Proxy the request in a separate task, which keeps running if the client disconnects. The outcome of
        // the transaction at the source is then always recorded in this cluster too.
        tokio::spawn(async move { counted.0.end(version, request, connection).await })
            .await
            .unwrap_or(Err(UNAVAILABLE))
    }

    /// Proxies DescribeTransactions for one id. This cluster describes the id itself if the source cannot.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionState, NotProxied> {
        let link = self.route(CoordinatorKind::Transaction, id).await?;
        let mut call = link.call(CoordinatorKind::Transaction, id).await.map_err(|_| NotProxied::Here)?;
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
        let response =
            call.ask(&request, i16::MAX).await.ok().and_then(|mut all| all.transaction_states.pop());
        response.filter(|state| call.check(state.error_code).is_ok()).ok_or(NotProxied::Here)
    }

    /// Returns the highest `transaction.version` to advertise: 1 while a mirror proxies transactions. At
    /// level 1, producers add partitions and offsets to a transaction with explicit requests, which older
    /// sources need.
    pub fn transaction_version_limit(image: &ClusterImage) -> i16 {
        let passes = |plan: &MirrorPlan| plan.phase != Phase::Here && !plan.transactional_ids.0.is_empty();
        if image.mirrors.values().any(passes) { 1 } else { i16::MAX }
    }
}

impl PartitionRelay for CoordinatorProxy {
    fn add_partitions<'a>(&'a self, request: &'a Add) -> Option<BoxFuture<'a, Option<i16>>> {
        let image = &self.node.view().image;
        (!image.mirrors.is_empty() || image.from_cache).then(|| {
            let added = async move {
                super::proxied_response(self.add(i16::MAX, request, None).await.map(|()| 0), |code| code)
            };
            Box::pin(added) as BoxFuture<'a, Option<i16>>
        })
    }
}

/// Builds an EndTxn request that aborts the producer's transaction. If no transaction is open, the request
/// changes nothing, and its error code shows whether the producer is fenced. That test is used with source
/// clusters that do not support DescribeTransactions.
pub(crate) fn probe(id: &str, producer: Producer) -> EndTxnRequest {
    let request = EndTxnRequest::default().with_transactional_id(text(id).into());
    request.with_producer_id(producer.id.into()).with_producer_epoch(producer.epoch)
}

pub(crate) async fn add_partitions(
    call: &mut Call<'_>,
    version: i16,
    requested: &Add,
    topics: Vec<AddPartitionsToTxnTopic>,
) -> Result<(), NotProxied> {
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(text(&requested.id).into())
        .with_v3_and_below_producer_id(requested.producer.id.into())
        .with_v3_and_below_producer_epoch(requested.producer.epoch)
        .with_v3_and_below_topics(topics);
    let topics = call.ask(&request, version.min(CLIENT_ADD)).await?.results_by_topic_v3_and_below;
    let codes =
        topics.iter().flat_map(|topic| &topic.results_by_partition).map(|one| one.partition_error_code);
    // AddPartitionsToTxn adds all partitions or none. Prefer the error code that gives the cause over the
    // `OPERATION_NOT_ATTEMPTED` of the other partitions.
    let code = codes
        .filter(|code| *code != 0)
        .min_by_key(|code| *code == ResponseError::OperationNotAttempted.code());
    call.check(code.unwrap_or(0))
}

impl CoordinatorLink {
    async fn add_offsets(
        &self,
        version: i16,
        id: &str,
        producer: Producer,
        group_id: &str,
    ) -> Result<(), NotProxied> {
        let mut call = self.call(CoordinatorKind::Transaction, id).await?;
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(id).into())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_group_id(text(group_id).into());
        let response = call.ask(&request, version).await?;
        // Access to the mirror's own group is optional, so do not report that it is denied.
        if group_id.starts_with(OWN_IDS)
            && response.error_code == ResponseError::GroupAuthorizationFailed.code()
        {
            return Err(NotProxied::Failed(response.error_code));
        }
        call.check(response.error_code)
    }

    /// Fails if the request may be meant for an earlier transaction. Call this after the last wait, during which the
    /// next transaction may have begun.
    async fn reject_delayed(&self, request: &End, connection: Option<u64>) -> Result<(), NotProxied> {
        let Some(connection) = connection else { return Ok(()) };
        let transactions = &self.relay.coordinators.transactions;
        let is_delayed =
            transactions.with(&request.id, |here, _, _| here.may_be_delayed(request, connection));
        if is_delayed.await? { Err(UNAVAILABLE) } else { Ok(()) }
    }

    async fn end(
        &self,
        version: i16,
        request: End,
        connection: Option<u64>,
    ) -> Result<Option<Producer>, NotProxied> {
        let id = request.id.clone();
        let ending = self.lock_ending(&id)?;
        self.resolve_commit(&ending).await?;
        if let Some(here) = self.look_up(&id).await? {
            let is_unknown = self.unknown_outcomes.lock().contains_key(id.as_str());
            match EndCheck::of(&here, request.is_commit, is_unknown) {
                Some(EndCheck::FollowAnchor) => self.follow_anchor(&id).await?,
                Some(EndCheck::CheckAbort) => self.check_abort(&id, &here).await?,
                None => {}
            }
        }
        if self.is_aborting(&id, request.producer).await? {
            self.abort_at_source(&ending, request.producer, version).await?;
        }
        let here = self.look_up_settled(&id).await?;
        let route = EndRoute::of(here.as_ref(), &request, self.is_mirrored(&self.image()));
        let is_open = match route {
            EndRoute::Here => return Err(NotProxied::Here),
            EndRoute::Commit => {
                self.reject_delayed(&request, connection).await?;
                return self.commit(&ending, &request).await;
            }
            EndRoute::Abort => true,
            EndRoute::Forward { .. } => false,
        };
        let transactions = &self.relay.coordinators.transactions;
        let is_still_open = transactions
            .with(&id, |here, now_ms, _| here.postpone_timeout(&id, now_ms.saturating_add(END_GRACE_MS)));
        if !is_still_open.await? && is_open {
            return Err(Error::ConcurrentTransactions.into());
        }
        let mut call = self.call(CoordinatorKind::Transaction, &id).await?;
        self.reject_delayed(&request, connection).await?;
        let response =
            call.ask(&probe(&id, request.producer).with_committed(request.is_commit), version).await?;
        if route.is_local_retry(request.is_commit, response.error_code) {
            return Err(NotProxied::Here);
        }
        call.check(response.error_code)?;
        let next = Producer { id: response.producer_id.0, epoch: response.producer_epoch };
        let next = next_producer(request.producer, next);
        if is_open {
            let request = end_like_source(request, next);
            self.change(
                &id,
                Box::new(|here, token, now_ms, effects| here.end(&request, token, now_ms, effects)),
            )
            .await?;
        } else if let Some(next) = next {
            let (last_epoch, is_committed) = (Some(request.producer.epoch), Some(request.is_commit));
            self.adopt(Adopt { last_epoch, is_committed, ..adoption(&id, next) }).await?;
        }
        Ok(next)
    }

    async fn is_aborting(&self, id: &str, producer: Producer) -> Result<bool, Error> {
        let here = self.look_up(id).await?;
        Ok(here.is_some_and(|here| is_aborting(&here, producer, self.is_mirrored(&self.image()))))
    }

    /// Returns the committed state of a transactional id here.
    pub(crate) async fn look_up(&self, id: &str) -> Result<Option<Transaction>, Error> {
        self.relay.coordinators.transactions.with(id, |here, _, _| here.describe(id).cloned()).await
    }

    /// Returns the local state of a transactional id, after its pending change has completed.
    pub(crate) async fn look_up_settled(&self, id: &str) -> Result<Option<Transaction>, Error> {
        let rest = self.change(
            id,
            Box::new(|here, token, now_ms, effects| here.wait_until_idle(id, token, now_ms, effects)),
        );
        match rest.await {
            Err(Error::TransactionalIdNotFound) => return Ok(None),
            rested => rested?,
        };
        self.look_up(id).await
    }

    /// Gives a local transactional id the producer id and epoch that the source cluster has assigned. Retries
    /// while the previous producer's transaction is committing or aborting.
    pub(crate) async fn adopt(&self, adopt: Adopt) -> Result<Producer, Error> {
        let deadline = Instant::now() + MAX_HOLD / 2;
        loop {
            let change: TransactionChange<'_> =
                Box::new(|here, token, now_ms, effects| here.adopt(adopt.clone(), token, now_ms, effects));
            match self.change(&adopt.id, change).await {
                Err(Error::ConcurrentTransactions)
                    if adopt.replaces.is_none() && Instant::now() < deadline => {}
                adopted => return adopted,
            }
        }
    }

    pub(crate) fn change<'a>(
        &'a self,
        id: &'a str,
        change: TransactionChange<'a>,
    ) -> BoxFuture<'a, Response> {
        Box::pin(async move { self.relay.coordinators.transactions.ask(id, change).await? })
    }

    pub(crate) fn report_not_proxied(&self, id: &str) {
        let message = format!(
            "transactional id {id} cannot write to mirrored topics before cutover, because it is not mirrored: add it to \
             spec.transactionalIds"
        );
        self.report_trouble(Reason::TransactionNotPassedOn, message);
    }
}
